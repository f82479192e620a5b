//! A terminal screen that is redrawn repeatedly, and its keyboard input.

use std::io::{self, IsTerminal, Read, Write};

use geminga_runtime::io::Io;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// The terminal while it is drawn on; its modes are restored when this is dropped.
pub(super) struct Screen {
    /// The modes to restore; none if keys cannot be read.
    before: Option<Termios>,
    keys: Io,
}

impl Screen {
    /// None if standard output is not a terminal.
    pub(super) fn take() -> Option<Self> {
        if !io::stdout().is_terminal() {
            return None;
        }
        let before = tcgetattr(io::stdin()).ok();
        if let Some(before) = &before {
            let mut modes = before.clone();
            modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO; // keys come at once and are not shown
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &modes); // if this fails, keys only come with Enter
        }
        Some(Self { before, keys: Io::thread("keys") })
    }

    /// Rows and columns.
    pub(super) fn size(&self) -> (usize, usize) {
        match tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_row > 0 && size.ws_col > 0 => {
                (size.ws_row.into(), size.ws_col.into())
            }
            _ => (24, 80),
        }
    }

    /// Draws over the former lines. They come from a table, so they contain no control characters.
    pub(super) fn draw(&self, lines: &[String]) -> io::Result<()> {
        const HOME: &str = "\x1b[H";
        const REST_OF_LINE: &str = "\x1b[K";
        const REST_OF_SCREEN: &str = "\x1b[J";
        let text = lines.join(&format!("{REST_OF_LINE}\n"));
        let mut out = io::stdout().lock();
        write!(out, "{HOME}{text}{REST_OF_LINE}{REST_OF_SCREEN}")?;
        out.flush()
    }

    /// The next key; never resolves if keys cannot be read.
    pub(super) async fn key(&self) -> u8 {
        if self.before.is_some() {
            let read = || {
                let mut key = [0];
                io::stdin().read(&mut key).map(|read| (read > 0).then_some(key[0]))
            };
            if let Ok(Some(key)) = self.keys.run(read).await {
                return key;
            }
        }
        std::future::pending().await
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if let Some(before) = &self.before {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
        let _ = writeln!(io::stdout()); // the shell continues below
    }
}
