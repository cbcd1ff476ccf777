//! The Debian package is built and unpacked, which needs Debian's tools.

use std::fs;
use std::process::Command;

use millstream_testing::command::binary;

use crate::Scratch;
use crate::mount::run;

pub fn a_debian_package_has_all_that_belongs_to_a_service(
    scratch: &Scratch,
) -> Result<String, String> {
    let directory = &scratch.folder;
    let mut build = Command::new("packaging/debian/build");
    // Skip compression: the test binary is large, and the package is never downloaded.
    build.arg(binary()).arg(directory).env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    // This machine's C library may be newer than that of the published packages.
    run(build.env("GLIBC_MAX", "3"))?;
    let package = fs::read_dir(directory).unwrap().next().unwrap().unwrap().path();
    let root = directory.join("root");
    run(Command::new("dpkg-deb").arg("--raw-extract").args([&package, &root]))?;
    for file in [
        "DEBIAN/postinst",
        "etc/millstream/server.properties",
        "usr/lib/systemd/system/millstream.service",
        "usr/share/bash-completion/completions/millstream",
        "usr/share/doc/millstream/copyright",
        "usr/share/fish/vendor_completions.d/millstream.fish",
        "usr/share/man/man1/millstream.1.gz",
        "usr/share/man/man1/millstream-topics-create.1.gz",
        "usr/share/zsh/vendor-completions/_millstream",
    ] {
        assert!(root.join(file).metadata().unwrap().len() > 0, "{file}");
    }
    let completions = root.join("usr/share/bash-completion/completions/millstream");
    let completions = fs::read_to_string(completions).unwrap();
    assert!(!completions.contains("/tmp"), "they are for the installed program: {completions}");
    let binary = root.join("usr/bin/millstream");
    let version = run(Command::new(&binary).arg("--version"))?;
    let control = fs::read_to_string(root.join("DEBIAN/control")).unwrap();
    assert!(
        control.contains(&format!("Version: {}\n", &version["millstream ".len()..])),
        "{control}"
    );
    assert!(control.contains("Depends: libc6 (>= 2."), "{control}");
    Ok(version)
}
