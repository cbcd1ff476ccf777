//! The end of the process.

use millstream_testing::command::{finish, millstream};

/// A destructor would race with threads that are still in a TLS handshake.
#[test]
fn a_command_ends_with_its_whole_output_and_without_the_destructors_of_libraries() {
    let mut command = millstream(&["bench", "scenarios"]);
    command.env("LD_DEBUG", "files");
    let output = finish(command, b"");
    assert!(output.status.success() && output.stdout.ends_with(b"\n"), "{output:?}");
    let loader = String::from_utf8_lossy(&output.stderr);
    assert!(loader.contains("calling init") && !loader.contains("calling fini"), "{loader}");
}
