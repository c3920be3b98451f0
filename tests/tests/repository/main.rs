//! Checks of the repository itself: its layout, its pages and its sample files.

mod config_files;
mod exports;
mod layout;
mod pages;
