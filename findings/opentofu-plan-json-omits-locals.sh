#!/usr/bin/env bash
# Runs OpenTofu 1.11.5, and saves two plans that differ in a local value, which a provisioner prints.
# One would expect `tofu show -json` to differ, because it includes the configuration with its provisioners and constants.
# Instead it omits local values, so two plans that do different things have the same JSON, apart from the timestamp.
# Seen on 2026-12-28: "JSON: same", and "applied: hello goodbye".
# This hurts pipelines that compare the JSON to detect a change.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y --prefix "$dir/env" --override-channels --channel conda-forge opentofu==1.11.5 >/dev/null
export HOME=$dir PATH=$dir/env/bin:$PATH TF_CLI_CONFIG_FILE=/dev/null
for word in hello goodbye; do
    mkdir "$word"
    cat >"$word/main.tf" <<END
locals { greeting = "$word" }
resource "terraform_data" "app" {
  provisioner "local-exec" { command = "echo \${local.greeting} >greeting" }
}
END
    tofu -chdir="$word" plan -out=plan >/dev/null
    tofu -chdir="$word" show -json plan | sed 's/"timestamp":"[^"]*",//' >"$word.json"
    grep -q local-exec "$word.json"
    tofu -chdir="$word" apply plan >/dev/null
done

got="JSON: $(cmp -s hello.json goodbye.json && echo same || echo different)
applied: $(cat hello/greeting) $(cat goodbye/greeting)"
want='JSON: same
applied: hello goodbye'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
