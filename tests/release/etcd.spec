# Stands in for the package etcd of an RPM distribution: real etcd, with the usual files and scripts.
%global __os_install_post %{nil}
%global _build_id_links none

Name: etcd
Version: 3.6.0
Release: 1
Summary: etcd
License: Apache-2.0
AutoReqProv: no

%description
etcd

%install
cd %{buildroot}
install -D %{program} usr/bin/etcd
install -D -m 644 %{unit} usr/lib/systemd/system/etcd.service
install -d etc/etcd var/lib/etcd
echo ETCD_DATA_DIR=/var/lib/etcd/old.etcd > etc/etcd/etcd.conf

%pre
getent passwd etcd > /dev/null || useradd --system --user-group --home-dir /var/lib/etcd etcd

%preun
if [ "$1" = 0 ]; then systemctl --no-reload disable --now etcd.service; fi

%files
/usr/bin/etcd
/usr/lib/systemd/system/etcd.service
%dir /etc/etcd
%config(noreplace) /etc/etcd/etcd.conf
%dir %attr(755, etcd, etcd) /var/lib/etcd
