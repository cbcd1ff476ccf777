# packaging/rpm/build provides the files, already stripped and compressed.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none

Name: millstream
Version: %{package_version}
Release: %{package_revision}
Summary: Kafka-compatible event broker
License: Apache-2.0
Requires(post): coreutils, grep, shadow-utils, util-linux
Recommends: ca-certificates, krb5-libs

%description
An event broker that Apache Kafka's clients and tools work with. It is one
binary, without a JVM, and acknowledges records when they are on disk.

%install
mkdir -p "%{buildroot}"
cp -a "%{laid_out}/." "%{buildroot}"

%post
/usr/libexec/millstream/prepare-host

%preun
# The argument counts the versions that remain, so it is 0 only for a removal.
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl disable --now millstream.service
  [ ! -e /etc/systemd/system/millstream-tune.service ] || millstream tune --undo --execute || true
fi

%postun
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi

%files
%defattr(-, root, root, -)
%dir /etc/millstream
%config(noreplace) /etc/millstream/server.properties
/usr/bin/millstream
/usr/lib/systemd/system/millstream.service
/usr/libexec/millstream
/usr/share/bash-completion/completions/millstream
%dir /usr/share/doc/millstream
%license /usr/share/doc/millstream/copyright
/usr/share/fish/vendor_completions.d/millstream.fish
/usr/share/man/man1/millstream*
/usr/share/millstream
/usr/share/zsh/site-functions/_millstream
