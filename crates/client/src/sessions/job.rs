//! Describes the program that holds a session or a grant, so that operators can find it.
//!
//! Invariant: no argument of a program is recorded, since arguments may hold secrets.

use std::{env, path::Path};

use quorate_core::{Job, internal::lease::JOB_FIELD_BYTES_MAX};

/// Describes a program that this user runs on this machine. What is unknown stays empty.
#[must_use]
pub fn job_of(program: &Path) -> Job {
    let mut users = ["USER", "LOGNAME"].into_iter().filter_map(|name| env::var(name).ok());

    let mut job = Job::default();
    job.user = job_field(&users.find(|user| !user.is_empty()).unwrap_or_default());
    job.host = job_field(&quorate_platform::process::host_name());
    job.program = job_field(&file_name(program));
    job
}

/// Describes this process. Its first argument is not used, because a program may have replaced that with a whole command line.
pub(crate) fn own_job() -> Job {
    job_of(&env::current_exe().unwrap_or_default())
}

/// Makes any text valid as a label, or as a field of a job.
#[must_use]
pub fn job_field(text: &str) -> String {
    let mut field = text.replace(char::is_control, "");
    field.truncate(field.floor_char_boundary(JOB_FIELD_BYTES_MAX));
    field
}

fn file_name(program: &Path) -> String {
    let text = program.to_string_lossy();
    // A command line that was quoted as one word by mistake names no file, and includes its arguments.
    let path =
        if program.is_file() { &*text } else { text.split_whitespace().next().unwrap_or("") };
    Path::new(path).file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[test]
fn a_job_has_the_name_of_the_program_and_no_argument() {
    let program = |text: &str| job_of(Path::new(text)).program;
    assert_eq!(program("./bin/backup.sh"), "backup.sh");
    assert_eq!(program("mysqldump -psecret --result-file=/tmp/secret"), "mysqldump");
    assert_eq!(program(&"ä".repeat(100)), "ä".repeat(64));
    assert_eq!(program(""), "");
}
