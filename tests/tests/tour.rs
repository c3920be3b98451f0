//! The tour in docs/start/tour.md, the first steps in README.md and the calls in docs/guides/http.md, typed word for word.

use anyhow::Result;
use quorate_tests::story;

#[test]
fn the_tour_shows_what_it_tells() -> Result<()> {
    story::follow("docs/start/tour.md", "A tour in five minutes")
}

#[test]
fn calls_without_grpc_show_what_they_tell() -> Result<()> {
    story::follow("docs/guides/http.md", "Calls")
}

#[test]
fn the_first_steps_show_what_they_tell() -> Result<()> {
    story::follow("README.md", "Run it")
}
