#!/usr/bin/env bash
# Runs rclone 1.73.3 against SeaweedFS 4.18 on loopback, and uploads one file to a bucket that exists.
# One would expect a single write, to the object.
# Instead rclone first sends CreateBucket, without looking whether the bucket is there.
# Seen on 2026-12-26: "PUT /reports" before "PUT /reports/a.txt". The option --s3-no-check-bucket leaves it out.
# This hurts proxies that gate changes to buckets: they hold ordinary uploads.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y --prefix "$dir/env" --override-channels --channel conda-forge rclone==1.73.3 seaweedfs==4.18 >/dev/null
export HOME=$dir PATH=$dir/env/bin:$PATH no_proxy=127.0.0.1 AWS_ACCESS_KEY_ID=example AWS_SECRET_ACCESS_KEY=example-secret
read -ra ports < <(python3 -c 'import socket; print(*[s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(8)]])')
weed server -dir . -ip 127.0.0.1 -ip.bind 127.0.0.1 -master.peers none -master.volumeSizeLimitMB 32 -volume.max 100 -s3 -s3.port.iceberg 0 \
    -s3.port "${ports[0]}" -s3.port.grpc "${ports[1]}" -master.port "${ports[2]}" -master.port.grpc "${ports[3]}" \
    -volume.port "${ports[4]}" -volume.port.grpc "${ports[5]}" -filer.port "${ports[6]}" -filer.port.grpc "${ports[7]}" >/dev/null 2>&1 &
# shellcheck disable=SC2154 # The loop sets it.
trap 'kill -9 $!; rm -rf "$dir"; for port in "${ports[@]}"; do rm -f /tmp/seaweedfs-*-"$port".sock; done' EXIT
disown
url=http://127.0.0.1:${ports[0]}
curl -s --retry 60 --retry-delay 1 --retry-connrefused "$url" >/dev/null
export RCLONE_CONFIG=/dev/null RCLONE_CONFIG_S3_TYPE=s3 RCLONE_CONFIG_S3_PROVIDER=SeaweedFS RCLONE_CONFIG_S3_ENDPOINT=$url
export RCLONE_CONFIG_S3_ENV_AUTH=true
echo one >a.txt
rclone mkdir s3:reports

got=$(rclone copyto --dump headers a.txt s3:reports/a.txt 2>&1 | grep -oE 'PUT /[a-z./]+')
want='PUT /reports
PUT /reports/a.txt'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
