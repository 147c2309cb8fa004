//! Ends a command when the reader of its output goes away, as `head` does.
//!
//! A stream ends with its reader even while it has nothing to print. Otherwise each `wardlock watch | head -1` would
//! leave a process behind until the next event. Like other tools with a closed pipe, the command ends without a
//! message, with [`Code::Unread`]. So does a command that cannot print its answer; its work is done by then. A
//! command that serves, leads or keeps an instance registered goes on, because its lines are only news.

use std::{os::fd::AsFd, process::ExitCode, thread};

use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
};
use rustix::fs::{FileType, fstat};
use tokio::sync::oneshot;

use super::{
    failure::{Code, Failure},
    signals::without_ttou,
};

/// Runs a command that prints a stream, and ends it when the reader closes stdout.
///
/// # Errors
/// Those of `stream`, or [`Code::Unread`].
pub(crate) async fn while_read(stream: impl Future<Output = Result<ExitCode, Failure>>) -> Result<ExitCode, Failure> {
    tokio::select! {
        biased;
        () = closed(std::io::stdout()) => Err(Failure::unread()),
        ended = stream => ended,
    }
}

/// Prints on a thread of its own, for a command that goes on without a reader or with one that has stalled. Completes
/// only if the write fails for another reason. The write begins with the call.
pub(crate) fn announce(print: impl FnOnce() -> Result<(), Failure> + Send + 'static) -> impl Future<Output = Failure> {
    let printing = tokio::task::spawn_blocking(|| without_ttou(print));
    async {
        match printing.await {
            Ok(Ok(Err(failure))) if failure.code != Code::Unread => failure,
            _ => std::future::pending().await,
        }
    }
}

/// Completes when the other end of a pipe is closed, and on Linux that of a socket or terminal; never for a file.
async fn closed(output: impl AsFd + Send + 'static) {
    let (sender, closed) = oneshot::channel();
    let wait = move || {
        if hangs_up(output) {
            let _ = sender.send(());
        }
    };
    // The wait blocks, so it has a thread of its own. The thread ends with the process.
    drop(thread::Builder::new().name("reader".to_owned()).spawn(wait));
    if closed.await.is_err() {
        std::future::pending().await
    }
}

/// Waits until the other end is closed. Returns false if the system cannot report that.
fn hangs_up(output: impl AsFd) -> bool {
    // Linux reports a hang-up unasked, but macOS does not. Only a pipe is asked, because macOS also reports a hang-up for
    // a socket whose other end has merely stopped sending.
    let is_pipe = fstat(&output).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
    let events = if is_pipe { PollFlags::POLLHUP } else { PollFlags::empty() };
    loop {
        let mut files = [PollFd::new(output.as_fd(), events)];
        match poll(&mut files, PollTimeout::NONE) {
            // macOS reports POLLNVAL for a device that it cannot poll.
            Ok(_) => {
                return files[0].revents().is_some_and(|got| got.intersects(PollFlags::POLLHUP | PollFlags::POLLERR));
            }
            Err(Errno::EINTR) => {}
            Err(_) => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read, io::Write, net::Shutdown, os::unix::net::UnixStream, time::Duration};

    use tokio::time::timeout;

    use super::*;

    const SOON: Duration = Duration::from_secs(20);
    const NOT_YET: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn a_reader_that_leaves_is_noticed_without_a_write() {
        let (reader, writer) = std::io::pipe().unwrap();
        let leaving = closed(writer);
        tokio::pin!(leaving);
        assert!(timeout(NOT_YET, &mut leaving).await.is_err(), "the reader is still there");
        drop(reader);
        timeout(SOON, leaving).await.expect("the reader has left");
    }

    #[tokio::test]
    async fn a_slow_reader_is_still_a_reader() {
        let (mut reader, mut writer) = std::io::pipe().unwrap();
        let leaving = closed(writer.try_clone().unwrap());
        tokio::pin!(leaving);
        for _ in 0..3 {
            writer.write_all(&[7; 4096]).unwrap();
            assert!(timeout(NOT_YET, &mut leaving).await.is_err(), "the reader is slow");
            reader.read_exact(&mut [0; 4096]).unwrap();
            assert!(timeout(NOT_YET, &mut leaving).await.is_err(), "the reader has read everything");
        }
        // A reader may leave without reading the rest.
        writer.write_all(&[7; 4096]).unwrap();
        drop(reader);
        timeout(SOON, leaving).await.expect("the reader has left");
    }

    #[tokio::test]
    async fn a_reader_that_has_stopped_sending_is_still_a_reader() {
        let (reader, writer) = UnixStream::pair().unwrap();
        reader.shutdown(Shutdown::Write).unwrap();
        assert!(timeout(NOT_YET, closed(writer)).await.is_err());
    }

    #[tokio::test]
    async fn a_file_is_never_closed() {
        let file = tempfile::tempfile().unwrap();
        assert!(timeout(NOT_YET, closed(file)).await.is_err());
    }
}
