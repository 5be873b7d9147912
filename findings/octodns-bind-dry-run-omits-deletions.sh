#!/usr/bin/env bash
# octoDNS (octodns 1.22.0, octodns-bind 1.1.0) syncs a zone to a BIND zone file, and one record is removed from the source.
# One expects the dry run to list that record as a deletion.
# It reports Deletes=0 and Existing=0 instead, and the run with --doit then removes the record (seen on 2026-12-31).
# As a target, ZoneFileProvider never reads its file: it plans to create every record, and overwrites the file.
# This hurts people who review the dry run, because it hides deletions even if nothing changes before the apply.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check octodns==1.22.0 octodns-bind==1.1.0

mkdir source zones
cat > config.yaml <<'YAML'
providers:
  source: {class: octodns.provider.yaml.YamlProvider, directory: source, escaped_semicolons: false}
  bind: {class: octodns_bind.ZoneFileProvider, directory: zones}
zones:
  example.com.: {sources: [source], targets: [bind]}
YAML
cat > source/example.com.yaml <<'YAML'
'': {type: NS, values: [ns1.example.net., ns2.example.net.]}
app: {type: A, value: 192.0.2.1}
shop: {type: A, value: 192.0.2.2}
YAML
sync_zone() { env/bin/octodns-sync --config-file config.yaml "$@" 2>&1; }
addresses() { grep -o '192\.0\.2\.[0-9]*' zones/example.com. | paste -sd ' '; }

expected='before: 192.0.2.1 192.0.2.2
Summary: Creates=2, Updates=0, Deletes=0, Existing=0, Meta=False
after: 192.0.2.1'
actual=$(
    sync_zone --doit > log
    echo "before: $(addresses)"
    sed -i '/^shop:/d' source/example.com.yaml
    sync_zone | grep -o 'Summary: .*'
    sync_zone --doit > log
    echo "after: $(addresses)"
)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
