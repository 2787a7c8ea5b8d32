# `build` defines `revd_version`, and `staged`: a directory with the files of both packages.

# The binaries are already stripped, and their debug symbols are published separately.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none

# The argument is the name of the user, the unit and the directory in /var/lib. The packages do not
# own that directory, so that nothing ever removes it. They neither start nor restart the service: a
# start would bootstrap a cluster, and unattended restarts on several machines would stop one.
%define set_up() %{expand:
if ! getent passwd %1 >/dev/null; then
  groupadd --system --force %1
  useradd --system --gid %1 --home-dir /var/lib/%1 --shell /usr/sbin/nologin %1
fi
[ -d /var/lib/%1 ] || install -d -m 700 -o %1 -g %1 /var/lib/%1
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :
}
%define stop_on_removal() %{expand:
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl disable --now %1.service || :
fi
}

Name: revd
Version: %{revd_version}
Release: 1
Summary: Distributed key-value store that implements etcd's API
License: MIT
Group: Productivity/Databases/Servers
Packager: The revd developers
AutoReqProv: no
Requires(post): /usr/sbin/useradd, coreutils

%description
revd is a strongly consistent key-value store with the API, flags and commands
of etcd. This package has the server revd, the command line revctl, and a
systemd unit, which the installation neither enables nor starts.

%package etcd
Summary: The revd key-value store under the names of etcd
Group: Productivity/Databases/Servers
BuildArch: noarch
AutoReqProv: no
Requires: revd = %{version}-%{release}
Requires(post): /usr/sbin/useradd, coreutils
Provides: etcd = 3.7.0
Conflicts: etcd, etcdctl, etcdutl

%description etcd
This package provides the programs etcd, etcdctl and etcdutl and the unit
etcd.service, in place of the distribution's package. At its first start, revd
imports etcd's data.

%prep

%build

%install
cp --archive %{staged}/. %{buildroot}

%post
%set_up revd

%preun
%stop_on_removal revd

%post etcd
%set_up etcd

%preun etcd
%stop_on_removal etcd

%files
%dir /etc/revd
%config(noreplace) /etc/revd/revd.yaml
/usr/bin/rev*
/usr/lib/systemd/system/revd.service
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/revd
%doc /usr/share/man/man1/rev*
%license /usr/share/licenses/revd

%files etcd
%dir /etc/etcd
%config(noreplace) /etc/etcd/etcd.conf
/usr/bin/etcd*
/usr/lib/systemd/system/etcd.service
%doc /usr/share/man/man1/etcd*

%changelog
