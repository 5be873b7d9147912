# shellcheck shell=bash
# A session with the Vault CLI. usage: vault.sh ordinary | vault.sh destructive NUMBER
destructive=(
  "kv destroy -mount=secret -versions=1 shop"
  "kv metadata delete -mount=secret billing"
  "policy delete reader"
  "lease revoke -prefix auth/userpass"
)
if [ "$1" = destructive ]; then
  read -ra arguments <<<"${destructive[$2]}"
  exec vault "${arguments[@]}"
fi

try() { if vault "$@" >/dev/null; then echo "passed: $*"; else echo "failed: $*"; fi; }
# What an operator has set up, directly on the server.
set_up() { VAULT_ADDR=$DIRECT_ADDR vault "$@" >/dev/null 2>&1; }
set_up secrets enable transit
set_up auth enable userpass
set_up write -f transit/keys/orders
set_up write auth/userpass/users/sam password=harmless
echo 'path "secret/*" { capabilities = ["read"] }' | set_up policy write reader -

try status
try token lookup
try secrets list
try auth list
try policy list
try policy read reader
try kv put -mount=secret shop url=https://shop.example "run=$$"
try kv put -mount=secret billing url=https://billing.example
try kv get -mount=secret shop
try kv get -mount=secret -field=url billing
try kv patch -mount=secret shop region=eu
try kv list -mount=secret /
try kv metadata get -mount=secret shop
try kv metadata put -mount=secret -max-versions=9 shop
try token capabilities secret/data/shop
try list transit/keys
try read transit/keys/orders
try write transit/encrypt/orders plaintext=aGk=
try write transit/decrypt/orders \
  "ciphertext=$(VAULT_ADDR=$DIRECT_ADDR vault write -field=ciphertext transit/encrypt/orders plaintext=aGk=)"
try write transit/hmac/orders input=aGk=
try write -f sys/tools/random
try write sys/tools/hash input=aGk=
try login -no-store -method=userpass username=sam password=harmless
try list auth/userpass/users
try path-help secret
