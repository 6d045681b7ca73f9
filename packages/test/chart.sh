#!/usr/bin/env bash
# Runs test_chart.py, and passes its arguments to pytest. Installs pytest and Helm below target/ if necessary.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/chart-tools")
PATH=$PATH:$tools/helm/bin
if [[ ! -x $tools/bin/pytest ]]; then
  python3 -m venv "$tools"
  "$tools/bin/pip" install --quiet 'pytest==8.*' 'PyYAML==6.*'
fi
if ! command -v helm >/dev/null; then
  if command -v micromamba >/dev/null; then
    micromamba create --quiet --yes --prefix "$tools/helm" --override-channels -c conda-forge kubernetes-helm=4.2.0
  else
    # It takes minutes. This is the last series that Go 1.22 builds.
    GOBIN=$tools/helm/bin go install helm.sh/helm/v3/cmd/helm@v3.16.4
  fi
fi
PYTHONPATH=packages exec "$tools/bin/pytest" --quiet -p no:cacheprovider packages/test/test_chart.py "$@"
