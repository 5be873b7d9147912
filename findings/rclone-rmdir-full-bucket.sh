#!/usr/bin/env bash
# Runs rclone 1.73.3 against SeaweedFS 4.18 on loopback, and calls `rclone rmdir` on a bucket that holds an object.
# One would expect a failure: rmdir is for empty directories, and S3 answers BucketNotEmpty.
# Instead rclone leaves the check to the server, and SeaweedFS deletes the bucket with its content.
# Seen on 2026-12-26: "exit status 0", and the object is gone. SeaweedFS's option -s3.allowDeleteBucketNotEmpty controls this.
# This hurts approvers who take the deletion of a bucket for harmless, and scripts that clean up empty buckets.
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
rclone copyto a.txt s3:reports/a.txt

object() { rclone lsf s3:reports 2>/dev/null || echo gone; }
before=$(object)
status=0
rclone rmdir s3:reports 2>/dev/null || status=$?
got="object before: $before
exit status $status
object after: $(object)"
want='object before: a.txt
exit status 0
object after: gone'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
