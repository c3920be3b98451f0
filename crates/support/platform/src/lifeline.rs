//! Has the kernel kill a process group when this process ends, however it ends.
//!
//! The group inherits the read end of a pipe whose write end only this process has. Linux signals the owner of a read end
//! when the last writer is gone (`fcntl(2)`, `F_SETOWN` and `F_SETSIG`). Unlike `PR_SET_PDEATHSIG`, that reaches the whole
//! group. It needs one member that has not closed the descriptor. The fallback does nothing.

use std::io::{self, PipeReader, PipeWriter};

use rustix::process::Pid;

/// Kills the attached group when it is dropped.
#[derive(Debug)]
pub struct Lifeline {
    _writer: PipeWriter,
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux can"))]
    reader: PipeReader,
}

impl Lifeline {
    /// Creates a lifeline for the program that this process starts next.
    ///
    /// # Errors
    /// Fails if there are no descriptors left.
    pub fn new() -> io::Result<Self> {
        let (reader, _writer) = io::pipe()?;
        crate::share_with_children(&reader)?;
        Ok(Self { _writer, reader })
    }

    /// Attaches that program's process group. A group that has already ended needs no lifeline, so this cannot fail.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
    pub fn attach(&self, group: Pid) {
        on_linux!({
            use std::os::fd::AsRawFd as _;
            /// From `asm-generic/fcntl.h`; `libc` lacks it for glibc.
            const F_SETSIG: libc::c_int = 10;
            let (owner, signal) = (-group.as_raw_nonzero().get(), libc::SIGKILL);
            for (command, value) in
                [(libc::F_SETOWN, owner), (F_SETSIG, signal), (libc::F_SETFL, libc::O_ASYNC)]
            {
                #[expect(unsafe_code, reason = "no safe binding exists")]
                // SAFETY: the descriptor is open, and each of these commands takes an integer.
                unsafe {
                    libc::fcntl(self.reader.as_raw_fd(), command, value);
                }
            }
        });
    }
}
