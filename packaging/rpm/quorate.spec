# Packs the files that `cargo xtask release` has put into the directory `tree`.

# The programs stay as they were built: no stripping, no debug package, no links to build IDs.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

# Exists only during a transaction: the state of the unit and the directories before it.
%global state /run/quorate-rpm

Name: quorate
Version: @VERSION@
Release: 1
Summary: Replicated key-value store that replaces etcd
License: Apache-2.0
AutoReqProv: no
Requires: libc.so.6(GLIBC_@GLIBC@)(64bit), libgcc_s.so.1()(64bit)
Requires(posttrans): /usr/bin/getent, /usr/bin/install, /usr/sbin/groupadd, /usr/sbin/useradd
Provides: etcd = @ETCD_VERSION@
# Quorate does not start on the data of a later version.
Obsoletes: etcd < 3.8

%description
Quorate has the client API, the peer protocol and the files of etcd.
This package takes the place of the package etcd, with its unit, user, settings
and data. It contains etcdctl and etcdutl of the etcd project.
quorate-backup.service saves scheduled backups of Quorate or etcd.

%install
cp -a "%{tree}/." "%{buildroot}"
install -D /dev/null "%{buildroot}/etc/etcd/etcd.conf"

# rpm erases a replaced etcd between this script and the next, and its scripts stop and disable the unit.
%pre
# Settings in the unit, or in a file that only it names, would be lost with it, and the member would start empty.
# Flags that repeat a variable, as in RHEL 7, are no settings.
unit=/usr/lib/systemd/system/etcd.service
own=/etc/systemd/system/etcd.service
if [ -f $unit ] && { [ ! -e $own ] || [ "$(readlink -f $own)" = $unit ]; }; then
    lines=$(sed -E '/^\s*[#;]/d; /^Group=etcd$/d; s/--[a-z-]+=[\\"]*\$\{ETCD_[A-Z_]+\}//g' $unit)
    if ! echo "$lines" | grep -Eq '^EnvironmentFile=-?/etc/etcd/etcd.conf' ||
        echo "$lines" | grep -Eq '(^|\s)--?[a-z]{2}|^Environment=.*ETCD_|^((Supplementary)?Groups?|(Load|Set|Import)Credential[A-Za-z]*)='; then
        echo "$unit has other settings than those of /etc/etcd/etcd.conf, and this package would replace it." >&2
        echo "Copy it to /etc/systemd/system, in the place of any link. If it names a file of the package etcd, make it use a copy." >&2
        exit 1
    fi
fi
rm -rf %{state}
mkdir -p %{state}
if [ "$(systemctl is-enabled etcd.service 2>/dev/null)" = enabled ]; then
    touch %{state}/enabled
fi
if [ -d /run/systemd/system ]; then
    case $(systemctl is-active etcd.service) in
    active | activating) touch %{state}/active ;;
    esac
fi
# It also removes a link to another volume in the place of one of its directories.
for directory in /etc/etcd /var/lib/etcd; do
    if [ -L $directory ]; then
        cp --archive --parents $directory %{state}
    fi
done

%posttrans
for directory in /etc/etcd /var/lib/etcd; do
    if [ -L %{state}$directory ] && [ ! -L $directory ]; then
        cp --archive --no-target-directory %{state}$directory $directory
    fi
done
getent group etcd >/dev/null || groupadd --system etcd
getent passwd etcd >/dev/null || useradd --system --gid etcd --home-dir /var/lib/etcd --shell /sbin/nologin etcd
[ -e /var/lib/etcd ] || install -d -m 700 -o etcd -g etcd /var/lib/etcd
[ -e /etc/etcd/etcd.conf ] || install -D -m 644 /usr/share/quorate/settings /etc/etcd/etcd.conf
[ -e /etc/quorate/backup.conf ] || install -D -m 600 /usr/share/quorate/backup.conf /etc/quorate/backup.conf
if [ -e %{state}/enabled ]; then
    systemctl --quiet --no-reload enable etcd.service
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    if systemctl --quiet is-enabled quorate-backup.service || systemctl --quiet is-active quorate-backup.service; then
        systemctl try-restart quorate-backup.service || true
        # The restart succeeds before the program has read its settings.
        sleep 2
        systemctl --quiet is-active quorate-backup.service ||
            echo "quorate-backup.service does not run, so no backups are saved; see: journalctl --unit quorate-backup" >&2
    fi
fi
if [ -e %{state}/active ]; then
    # The start waits for a quorum, and goes on after the time limit.
    timeout 30 systemctl restart etcd.service || echo "etcd.service is not ready; see: journalctl --unit etcd" >&2
fi
rm -rf %{state}

# The data, its user and its settings stay. So do the backups and their key.
%preun
if [ "$1" = 0 ]; then
    systemctl --quiet --no-reload disable etcd.service quorate-backup.service || true
    if [ -d /run/systemd/system ]; then
        systemctl stop quorate-backup.service quorate-backup-now.service || true
        systemctl stop etcd.service || true
    fi
fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%files
%defattr(-, root, root, -)
/usr/bin/*
/usr/lib/systemd/system/*.service
/usr/share/quorate
/usr/share/bash-completion/completions/quorate
/usr/share/fish/vendor_completions.d/quorate.fish
/usr/share/zsh/site-functions/_quorate
%doc /usr/share/man/man1/*
%license /usr/share/doc/quorate/LICENSE*
%doc /usr/share/doc/quorate/*.md
%dir /usr/share/doc/quorate
# Listed so that it stays when etcd is erased. rpm neither writes nor removes it.
%ghost %config(noreplace) %attr(644, root, root) /etc/etcd/etcd.conf
