#!/usr/bin/env bash
# Checks the Python files with ruff, and with mypy unless they are tests without type annotations.
# The files that are older than these checks are listed below and left alone.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

unchecked='^(e2e/clients/(gateway|python|v2)|e2e/field/dns|e2e/patroni/run|packages/(archives|build|licences)'
unchecked+='|packages/test/(bare|dns|machine|operations|packages|places))\.py$'
tests='^(e2e|tests|packages/test)/'
typed_tests='^e2e/torn/'

mapfile -t files < <(find e2e examples packages scripts tests -name '*.py' \
  -not -path 'e2e/out/*' -not -path 'e2e/bin/*' -not -path '*/node_modules/*' | grep -Ev "$unchecked")
if ((${#files[@]} == 0)); then
  echo "python: no file to check"
  exit 0
fi
mapfile -t sources < <(printf '%s\n' "${files[@]}" | awk -v tests="$tests" -v typed="$typed_tests" '$0 !~ tests || $0 ~ typed')

tools=${CARGO_TARGET_DIR:-target}/python-linters
if [[ ! -x $tools/bin/mypy ]]; then
  python3 -m venv "$tools"
  "$tools/bin/pip" install --quiet 'ruff==0.14.*' 'mypy==1.18.*'
fi
"$tools/bin/ruff" check --no-cache "${files[@]}"
if ((${#sources[@]})); then
  "$tools/bin/mypy" --strict --follow-imports=silent --cache-dir "$tools/cache" "${sources[@]}"
fi
