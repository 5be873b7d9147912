#!/usr/bin/env bash
# Presigns an S3 URL with boto3 1.45.8, with default settings and then with signature_version="s3v4".
# Both clients report "s3v4" in client.meta.config.signature_version, so one would expect the same kind of URL.
# Instead, in us-east-1 the default client presigns with the legacy Signature Version 2 (AWSAccessKeyId, Expires).
# In eu-central-1, the same code presigns with version 4 (X-Amz-Algorithm).
# Seen on 2026-12-26. No server is needed.
# This hurts gateways that recognise presigned URLs by their X-Amz fields, and stores that accept only version 4.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check --no-compile boto3==1.45.8 botocore==1.45.8

cat >presign.py <<'PYTHON'
from urllib.parse import parse_qsl, urlsplit

import boto3
from botocore.config import Config

for region, version in [("us-east-1", None), ("us-east-1", "s3v4"), ("eu-central-1", None)]:
    client = boto3.client(
        "s3",
        region_name=region,
        aws_access_key_id="example",
        aws_secret_access_key="example",
        config=Config(signature_version=version) if version else None,
    )
    url = client.generate_presigned_url("delete_object", {"Bucket": "bucket", "Key": "key"})
    first_field = parse_qsl(urlsplit(url).query)[0][0]
    print(f"{region}, set to {version}: reports {client.meta.config.signature_version}, signs with {first_field}")
PYTHON

got=$(AWS_CONFIG_FILE=/dev/null venv/bin/python presign.py)
want='us-east-1, set to None: reports s3v4, signs with AWSAccessKeyId
us-east-1, set to s3v4: reports s3v4, signs with X-Amz-Algorithm
eu-central-1, set to None: reports s3v4, signs with X-Amz-Algorithm'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
