# The cache outside the checkout: compiled dependencies, tools, and the passes of parts. Sourced by .ci/run.

cache=$(realpath --canonicalize-missing -- "${CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/raftlog-ci}")
passes=$cache/passes
tools=$cache/tools
PATH+=:$tools/bin

open_cache() {
  mkdir -p "$passes" "$tools/bin" target/ci
  # Tests find libraries and interpreters through this link.
  ln -sfn "$tools" target/tools
  python3 .ci/dependencies.py restore "$cache/dependencies"
}

# A failure here costs the next run time, and says nothing about the commit.
close_cache() {
  python3 .ci/dependencies.py save "$cache/dependencies" &>target/ci/cache.log ||
    echo '.ci/run: the compiled dependencies were not saved in the cache: see target/ci/cache.log' >&2
}

# Installs tools into the cache. The function install_TOOL fills the empty directory $prefix. It runs again when its text changes, or the
# files that tool_files lists for it.
provide() { # TOOL...
  local tool prefix definition
  for tool in "$@"; do
    prefix=$tools/$tool
    # shellcheck disable=SC2086,SC2154
    definition=$(declare -f "install_$tool" | cat - ${tool_files[$tool]-} | sha256sum)
    (
      flock 9
      if [[ -f $prefix/installed && $(<"$prefix/installed") == "$definition" ]]; then exit; fi
      echo "installing $tool"
      rm -rf "$prefix"
      mkdir "$prefix"
      "install_$tool" 9>&-
      echo "$definition" >"$prefix/installed"
    ) 9>"$prefix.lock"
  done
}
