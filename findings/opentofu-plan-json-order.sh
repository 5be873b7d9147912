#!/usr/bin/env bash
# Runs OpenTofu 1.11.5, plans one unchanged configuration eight times, and compares the outputs of `tofu show -json`.
# One would expect only the timestamp to differ, because the plan's other lists are sorted.
# Instead `relevant_attributes` lists the attributes of one resource in a random order.
# Seen on 2026-12-28: "fields that differ: relevant_attributes", and "same entries: True".
# This hurts pipelines that hash or diff the JSON to check that a new plan is the reviewed one.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y --prefix "$dir/env" --override-channels --channel conda-forge opentofu==1.11.5 >/dev/null
export HOME=$dir PATH=$dir/env/bin:$PATH TF_CLI_CONFIG_FILE=/dev/null
for name in a b c d e f; do
    echo "resource \"terraform_data\" \"$name\" {}"
    echo "output \"$name\" { value = [terraform_data.$name.id, terraform_data.$name.output] }"
done >main.tf
for run in {1..8}; do
    tofu plan -out=plan >/dev/null
    tofu show -json plan >"$run.json"
done

got=$(python3 - ./*.json <<'END'
import json, sys
plans = [json.load(open(name)) for name in sys.argv[1:]]
print("fields that differ:", *[key for key in plans[0] if key != "timestamp" and any(plan[key] != plans[0][key] for plan in plans)])
print("same entries:", len({str(sorted(plan["relevant_attributes"], key=str)) for plan in plans}) == 1)
END
)
want='fields that differ: relevant_attributes
same entries: True'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
