//! Reads passwords from files and from the terminal.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Write as _};
use std::path::Path;

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

use super::CliError;

/// Upper limit on a password or token, so that a wrong file such as `/dev/zero` fails quickly.
const SECRET_BYTES_MAX: u64 = 64 << 10;
/// The longest line that a terminal delivers.
const LINE_BYTES_MAX: usize = 4096;

/// Reads a file that holds one secret. `option` names the file's origin in messages.
pub(super) fn read_file(option: &str, path: &Path) -> Result<String, CliError> {
    let name = format!("{option} {}", path.display());
    read(&name, File::open(path).map_err(|error| CliError::io(&name, &error))?)
}

/// Reads one secret up to the end of `input`. A final line break is not part of it.
pub(super) fn read(name: &str, input: impl Read) -> Result<String, CliError> {
    let mut text = String::new();
    let bytes = input.take(SECRET_BYTES_MAX).read_to_string(&mut text);
    let is_cut = bytes.map_err(|error| CliError::io(name, &error))? as u64 == SECRET_BYTES_MAX;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err(failure!("{name} is empty")),
        secret if is_cut || secret.contains('\n') => {
            Err(failure!("{name}: expected one line with nothing but the secret"))
        }
        secret => Ok(secret.to_owned()),
    }
}

/// Asks for a password without echoing it; `None` if there is no terminal. It does not read standard
/// input, which may carry records.
pub(super) fn prompt(question: &str) -> Result<Option<String>, CliError> {
    let terminal = File::options().read(true).write(true).open("/dev/tty").ok();
    let Some(terminal) = terminal.filter(|_| io::stderr().is_terminal()) else { return Ok(None) };
    let line =
        read_hidden(&terminal, question).map_err(|error| CliError::io("terminal", &error))?;
    match line.strip_suffix('\n').filter(|password| !password.is_empty()) {
        Some(password) => Ok(Some(password.to_owned())),
        None => Err(failure!("no password was entered")),
    }
}

fn read_hidden(mut terminal: &File, question: &str) -> io::Result<String> {
    let before = tcgetattr(terminal)?;
    let mut hidden = before.clone();
    // Ctrl-C ends the line instead of the process, so that the echo is always restored.
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    hidden.local_modes.insert(LocalModes::ICANON);
    hidden.special_codes[SpecialCodeIndex::VEOL] = before.special_codes[SpecialCodeIndex::VINTR];
    tcsetattr(terminal, OptionalActions::Now, &hidden)?;
    let mut line = vec![0; LINE_BYTES_MAX];
    let read = write!(terminal, "{question}: ").and_then(|()| terminal.read(&mut line));
    tcsetattr(terminal, OptionalActions::Now, &before)?;
    writeln!(terminal)?;
    line.truncate(read?);
    String::from_utf8(line).map_err(|_| io::Error::other("the password is not UTF-8"))
}
