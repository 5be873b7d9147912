#!/usr/bin/env python3
"""Checks a receipt of the approval authority, and tells what it proves. Needs nothing but Python 3.9.

usage: check_receipt.py FILE PUBLIC_KEY...

Exit codes: 0 verified, 1 altered, 2 cannot verify. docs/evidence.md describes the formats.
"""

import json
import sys
from base64 import b64decode, b64encode
from datetime import datetime, timezone
from hashlib import sha256, sha512

EM_DASH = "\N{EM DASH}"
USE_FIELDS = "id workspace_id action budget amount key on_behalf_of reason context request_hash policy_digest".split()
LIMITS = [
    "The authority vouches for the login of each person, not for who used it.",
    "Events after the checkpoint are not part of this receipt.",
    "The last events can be missing, such as a revocation: ask the authority for a new receipt.",
]


class CheckError(Exception):
    def __init__(self, code, why):
        super().__init__(why)
        self.code = code


def must(condition, why, code=1):
    if not condition:
        raise CheckError(code, why)


# Ed25519, RFC 8032. Points are (x, y).
P = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, P) % P


def add(a, b):
    (x1, y1), (x2, y2) = a, b
    t = D * x1 * x2 * y1 * y2 % P
    return (x1 * y2 + x2 * y1) * pow(1 + t, -1, P) % P, (y1 * y2 + x1 * x2) * pow(1 - t, -1, P) % P


def times(number, point):
    result = (0, 1)
    while number:
        result = add(result, point) if number & 1 else result
        point, number = add(point, point), number >> 1
    return result


def decode_point(data):
    encoded = int.from_bytes(data, "little")
    y, sign = encoded & (2**255 - 1), encoded >> 255
    xx = (y * y - 1) * pow(D * y * y + 1, -1, P) % P
    x = pow(xx, (P + 3) // 8, P)
    x = x if x * x % P == xx else x * pow(2, (P - 1) // 4, P) % P
    must(y < P and x * x % P == xx and not (x == 0 and sign), "the signature is invalid")
    return (x if x % 2 == sign else P - x), y


BASE = decode_point((4 * pow(5, -1, P) % P).to_bytes(32, "little"))


def is_signed(key, text, signature):
    s = int.from_bytes(signature[32:], "little")
    challenge = int.from_bytes(sha512(signature[:32] + key + text).digest(), "little") % ORDER
    right = add(decode_point(signature[:32]), times(challenge, decode_point(key)))
    return len(signature) == 64 and s < ORDER and times(s, BASE) == right


def members(pairs):
    must(len(dict(pairs)) == len(pairs), "the receipt has a duplicate field", 2)
    return dict(pairs)


def base64(text):
    data = b64decode(text, validate=True)
    must(b64encode(data).decode() == text, "base64 is malformed")
    return data


def verify_head(note, keys):
    """The log's name, its size and its root, if a trusted key has signed them (C2SP signed-note and tlog-checkpoint)."""
    text, signatures = note.rsplit("\n\n", 1)
    origin, size, root = text.split("\n")
    signed = False
    for line in signatures.removesuffix("\n").split("\n") if signatures.endswith("\n") else [""]:
        must(line.startswith(EM_DASH + " "), "the checkpoint is malformed")
        _, name, encoded = line.split(" ")
        signature = base64(encoded)
        must(len(signature) >= 4, "the checkpoint is malformed")
        for key in keys:
            key_name, _, public = key.split("+", 2)
            public = base64(public)
            # A key signs only heads of logs that have its name.
            is_its_own = name == key_name and origin.rsplit("/", 2)[:-2] == [name]
            if is_its_own and signature[:4] == sha256(f"{name}\n".encode() + public).digest()[:4]:
                must(is_signed(public[1:], (text + "\n").encode(), signature[4:]), "the signature is invalid")
                signed = True
    must(signed, "the checkpoint is not signed by a trusted key", 2)
    return origin, int(size), base64(root)


def root_by(leaf, index, size, path):
    """The root of a tree, from a leaf and the hashes beside its way up (RFC 9162 section 2.1.3)."""
    if size == 1:
        must(not path, "a proof is too long")
        return leaf
    must(path, "a proof is too short")
    half = 1 << (size - 1).bit_length() - 1
    if index < half:
        return sha256(b"\1" + root_by(leaf, index, half, path[:-1]) + path[-1]).digest()
    return sha256(b"\1" + path[-1] + root_by(leaf, index - half, size - half, path[:-1])).digest()


def check(receipt, keys):
    must(receipt["format"] == "approval-authority-receipt/1", "the format is unknown", 2)
    must(receipt["limits"] == LIMITS, "the limits were changed")
    must(receipt["events"], "the receipt has no events", 2)
    known = receipt.keys() == {"format", "limits", "events"}
    known = known and all({"leaf", "proof"} <= entry.keys() <= {"leaf", "private", "proof"} for entry in receipt["events"])
    must(known, "the receipt has unknown fields", 2)
    before, heads, story = None, set(), []
    for entry in receipt["events"]:
        proof, head = entry["proof"].split("\n\n", 1)
        version, index, *path = proof.split("\n")
        must(version == "c2sp.org/tlog-proof@v1" and index == f"index {int(index[6:])}", "a proof is malformed")
        index, (origin, size, root) = int(index[6:]), verify_head(head, keys)
        leaf = sha256(b"\0" + entry["leaf"].encode()).digest()
        proven = 0 <= index < size and root_by(leaf, index, size, [base64(line) for line in path]) == root
        must(proven, f"the event is not the one at revision {index + 1} of {origin}")
        event, private = json.loads(entry["leaf"]), entry.get("private")
        must(event["format"] == 1, "an event has a newer format", 2)
        must(private is None or sha256(private.encode()).hexdigest() == event["private"], "a private part was changed")
        # The use of a budget has one event.
        place = (event["id"], 1, index) if event["type"] == "ALLOWED" else (event["approval_id"], event["version"], index)
        follows = before is None or (place[0] == before[0] and place[2] > before[2])
        must(follows and place[1] == (before[1] if before else 0) + 1, "an event is missing")
        before = place
        heads.add(head)
        story.append((event, json.loads(private) if private else {"actor": "(not in this file)"}))
    must(len(heads) == 1, "the events belong to different checkpoints")
    print(f"verified: these events are in the log {origin}, as signed at revision {size}\n")
    for event, private in story:
        when = datetime.fromtimestamp(event["event_time"] // 10**6, timezone.utc)
        actor = private.pop("actor", "the authority")
        print(f"{when:%Y-%m-%d %H:%M:%S} UTC  {event['type']} by {event.get('actor', actor)!a}")
        details = {**event.get("request", {}), **private.get("request", {}), "result": event.get("result")}
        if event["type"] == "CANCELLED":
            details["cause"] = f"the stop {event['stop_id']}" if "stop_id" in event else "a restore"
        if event["type"] == "ALLOWED":
            details = {name: {**event, **private}.get(name) for name in USE_FIELDS}
        verdicts = [f"{v['approver']}: {v['decision']} {v['reason']}" for v in private.get("verdicts", [])]
        for name, value in {**details, "verdicts": verdicts, "note": private.get("note")}.items():
            if value not in (None, "", []):
                print(f"{'':25}{name}: {value!a}")
    print(*["", *LIMITS], sep="\n")


if __name__ == "__main__":
    try:
        must(len(sys.argv) > 2, "usage: check_receipt.py FILE PUBLIC_KEY...", 2)
        with open(sys.argv[1], encoding="utf-8", newline="") as file:
            check(json.load(file, object_pairs_hook=members), sys.argv[2:])
    except CheckError as error:
        sys.exit(print(f"{'altered' if error.code == 1 else 'cannot verify'}: {error}") or error.code)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, OSError) as error:
        sys.exit(print(f"cannot verify: the file is not a receipt: {error!r}") or 2)
