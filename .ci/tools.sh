# Installs the tools that steps need. Sourced by .ci/run.

PATH+=:$PWD/target/ci/prometheus/usr/bin

step_tools() {
  local missing=() tool
  for tool in buildah containerd ctr runc mount ip iptables-restore unshare nsenter g++ mkfs.btrfs mmdebstrap protoc grpc_python_plugin shellcheck dpkg-shlibdeps faketime; do
    command -v "$tool" >/dev/null || missing+=("$tool")
  done
  # Debian's Python, even if another comes first on PATH.
  /usr/bin/python3 -c 'import grpc' 2>/dev/null || missing+=(python3-grpcio)
  /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
  if ((${#missing[@]})); then
    apt-get -qq update
    DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends \
      buildah containerd runc mount iproute2 iptables util-linux g++ libc6-dev btrfs-progs \
      mmdebstrap python3-grpcio python3-venv protobuf-compiler protobuf-compiler-grpc shellcheck dpkg-dev faketime >/dev/null
  fi
  # Ubuntu has no such package. The test of the live page is left out there.
  command -v chromium >/dev/null || { apt-get -qq update && apt-get -qq install -y --no-install-recommends chromium >/dev/null; } ||
    echo "There is no Chromium."
  cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
  cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
  prometheus_tools
  base_image
}

# No distribution has these programs, and they are slow to compile. So only the steps that are about them install them, and their
# tests are left out elsewhere. They are compiled into a folder that is not on PATH, because tests may be running meanwhile.
go_programs=$PWD/target/ci/go
compile_grpcurl() { go_program grpcurl github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.4; }
compile_versitygw() { go_program versitygw github.com/versity/versitygw/cmd/versitygw@v1.8.0; }

install_go_programs() {
  if [ -d "$go_programs" ]; then install "$go_programs"/* /usr/local/bin; fi
}

go_program() { # NAME PACKAGE
  if command -v "$1" >/dev/null; then return; fi
  if command -v go >/dev/null; then
    GOBIN=$go_programs go install "$2"
  else
    echo "SKIPPED: tests with $1, because there is no Go"
  fi
}

# prometheus and promtool, extracted from the distribution's package: its installation would start a service.
prometheus_tools() {
  if command -v promtool >/dev/null && command -v prometheus >/dev/null; then return; fi
  mkdir -p target/ci/prometheus
  apt-get -qq update
  (cd target/ci/prometheus && apt-get -qq -o APT::Sandbox::User=root download prometheus)
  dpkg-deb --extract target/ci/prometheus/prometheus_*.deb target/ci/prometheus
  rm target/ci/prometheus/prometheus_*.deb
}

# The images' base is public; a machine that cannot pull may bring a local stand-in of the same name.
base_image() {
  # shellcheck disable=SC2154
  local stand_in=$shared/k8s/base-image image=gcr.io/distroless/cc-debian12:nonroot
  buildah inspect --type image "$image" >/dev/null 2>&1 && return
  if [ -x "$stand_in" ]; then "$stand_in"; else buildah pull "$image"; fi
}
