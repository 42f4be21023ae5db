#!/bin/sh
# Becomes the systemd of a container; runs as the first process of new namespaces.
# Usage: boot.sh HOST_NAME DEBIAN_ROOT EMPTY_DIRECTORY
set -eu

echo "$1" >/proc/sys/kernel/hostname
mount -t tmpfs tmpfs "$3"
cd "$3"
mkdir changes work root
mount -t overlay -o "lowerdir=$2,upperdir=$3/changes,workdir=$3/work" overlay root
cd root
echo "$1" >etc/hostname
: >etc/resolv.conf

# The kernel's settings and the devices belong to the host, so the container must not change them.
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero random urandom; do
    cp -a /dev/$device dev/
done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx

pivot_root . mnt
umount --lazy /mnt
exec env -i container=other /usr/bin/setpriv --bounding-set=-sys_module,-sys_time,-sys_boot,-sys_rawio \
    /lib/systemd/systemd
