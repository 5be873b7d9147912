"""Creates the product's keys. The authority gets only the public one, in issuer.jwks."""

import json
import os
import secrets
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from jwt.algorithms import OKPAlgorithm

keys = Path(os.environ["PLATFORM_DATA"])
key = Ed25519PrivateKey.generate()
public = OKPAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": "1"}
(keys / "issuer.jwks").write_text(json.dumps({"keys": [public]}))
(keys / "issuer.key").write_text(OKPAlgorithm.to_jwk(key))
(keys / "digest.key").write_bytes(secrets.token_bytes(32))
