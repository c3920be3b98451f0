"""The components that workers run: `python -m programs.NAME`."""
