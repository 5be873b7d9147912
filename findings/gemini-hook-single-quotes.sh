#!/usr/bin/env bash
# Gemini CLI 0.72.0 runs a hook's `command` in a shell. Here the command is: echo 'the variable $HOME'
# One expects the single quotes to protect `$HOME`, as they do in the hooks of Claude Code, Codex and Copilot CLI.
# Instead the hook prints the home directory (seen on 2026-12-26). Gemini replaces variables in all strings of
# settings.json before the shell sees them, and a backslash does not prevent that. Closing and reopening the quotes does.
# This silently changes the inline awk or jq programs and regular expressions of a hook that was copied from another agent.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . @google/gemini-cli@0.72.0

mkdir -p home/.gemini project
cat > home/.gemini/settings.json <<'JSON'
{
  "security": {"auth": {"selectedType": "gemini-api-key"}},
  "privacy": {"usageStatisticsEnabled": false},
  "hooks": {
    "SessionStart": [{"hooks": [{"type": "command",
      "command": "printf '%s\\n' 'quoted: $HOME' 'escaped: \\$HOME' 'reopened: $''HOME' > printed.txt"}]}],
    "BeforeAgent": [{"hooks": [{"type": "command", "command": "echo 'no model is needed' >&2; exit 2"}]}]
  }
}
JSON
(cd project && env -i HOME="$dir/home" PATH="$PATH" GEMINI_API_KEY=none GEMINI_CLI_TRUST_WORKSPACE=true \
    ../node_modules/.bin/gemini --model none --prompt go </dev/null >/dev/null 2>&1) || true

expected='quoted: DIR/home
escaped: \DIR/home
reopened: $HOME'
actual=$(sed "s|$dir|DIR|" project/printed.txt)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
