name: Python
description: Makes python3 the version in .python-version. The builds of actions/setup-python are for Ubuntu, and do not run in a container with Debian 12.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # Only the interpreter gets on PATH, because the environment also has its own openssl and xz.
    - run: |
        micromamba create --yes --quiet --prefix /opt/python --channel conda-forge "python=$(<.python-version)" pip
        ln -s /opt/python/bin/python3 /usr/local/bin
      shell: bash
