#!/usr/bin/env python3
"""Checks a receipt of the approval authority, and tells what it proves. Needs nothing but Python 3.9.

usage: check_receipt.py FILE PUBLIC_KEY... [--passkeys FILE]

Exit codes: 0 verified, 1 altered, 2 cannot verify. docs/guides/evidence.md describes the formats.
"""

import json
import sys
from base64 import b64decode, b64encode, urlsafe_b64encode
from datetime import datetime, timezone
from hashlib import sha256, sha512

ABSENT = {"actor": "(not in this file)"}
DECISION = "approval-authority-decision/1"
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


def times(number, point, add=add, result=(0, 1)):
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


# ECDSA with P-256, FIPS 186-5. Points are (x, y), and None is the point at infinity.
P256 = 2**256 - 2**224 + 2**192 + 2**96 - 1
P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
P256_B = 0x5AC635D8AA3A93E7B3EBBD55769886BC651D06B0CC53B0F63BCE3C3E27D2604B
P256_BASE = (
    0x6B17D1F2E12C4247F8BCE6E563A440F277037D812DEB33A0F4A13945D898C296,
    0x4FE342E2FE1A7F9B8EE7EB4A7C0F9E162BCE33576B315ECECBB6406837BF51F5,
)
# The DER before a P-256 key's coordinates, the algorithm of an RSA key, and the DER before a digest in PKCS #1.
P256_PREFIX = bytes.fromhex("3059301306072a8648ce3d020106082a8648ce3d03010703420004")
RSA_ALGORITHM = bytes.fromhex("06092a864886f70d0101010500")
SHA256_PREFIX = bytes.fromhex("3031300d060960864801650304020105000420")


def p256_add(a, b):
    if a is None or b is None:
        return a or b
    (x1, y1), (x2, y2) = a, b
    if x1 == x2 and (y1 + y2) % P256 == 0:
        return None
    slope = (3 * x1 * x1 - 3) * pow(2 * y1, -1, P256) if a == b else (y2 - y1) * pow(x2 - x1, -1, P256)
    x = (slope * slope - x1 - x2) % P256
    return x, (slope * (x1 - x) - y1) % P256


def der(data, *tags):
    """The contents of consecutive DER values with these tags."""
    values = []
    for tag in tags:
        start = 2 + (data[1] & 127 if data[1] > 127 else 0)
        end = start + (big_endian(data[2:start]) if data[1] > 127 else data[1])
        must(data[0] == tag and end <= len(data), "a passkey's signature is invalid")
        values.append(data[start:end])
        data = data[end:]
    must(not data, "a passkey's signature is invalid")
    return values


def big_endian(data):
    return int.from_bytes(data, "big")


def is_signed_by_passkey(key, message, signature):
    """Verifies ES256 or RS256. The key is a DER SubjectPublicKeyInfo."""
    digest = sha256(message).digest()
    if key.startswith(P256_PREFIX):
        x, y = big_endian(key[27:59]), big_endian(key[59:])
        r, s = map(big_endian, der(*der(signature, 0x30), 2, 2))
        if (y * y - x**3 + 3 * x - P256_B) % P256 or not (0 < r < P256_ORDER and 0 < s < P256_ORDER):
            return False
        u, v = (number * pow(s, -1, P256_ORDER) % P256_ORDER for number in (big_endian(digest), r))
        point = p256_add(times(u, P256_BASE, p256_add, None), times(v, (x, y), p256_add, None))
        return point is not None and point[0] % P256_ORDER == r
    algorithm, bits = der(*der(key, 0x30), 0x30, 3)
    n, e = map(big_endian, der(*der(bits[1:], 0x30), 2, 2))
    padded = b"\0\1" + (b"\0" + SHA256_PREFIX + digest).rjust(len(signature) - 2, b"\xff")
    is_well_formed = (
        algorithm == RSA_ALGORITHM and n.bit_length() >= 2048 and len(signature) == (n.bit_length() + 7) // 8
    )
    return is_well_formed and big_endian(signature) < n and pow(big_endian(signature), e, n) == big_endian(padded)


def signed_statement(signed, must_be):
    """The statement that a passkey has signed (WebAuthn Level 3, section 7.2). The counter does not matter here."""
    assertion = signed["assertion"]
    authenticator, client_text = base64(assertion["authenticator_data"]), base64(assertion["client_data_json"])
    message = authenticator + sha256(client_text).digest()
    must_be(
        is_signed_by_passkey(base64(assertion["public_key"]), message, base64(assertion["signature"])), "is invalid"
    )
    client, statement = (json.loads(text, object_pairs_hook=members) for text in (client_text, signed["statement"]))
    must_be(statement["format"] == DECISION and 0 <= signed["index"] < signed["size"], "is malformed")
    leaf = sha256(b"\0" + signed["statement"].encode()).digest()
    root = root_by(leaf, signed["index"], signed["size"], [base64(node) for node in signed["path"]])
    challenge = urlsafe_b64encode(DECISION.encode() + root).decode().rstrip("=")
    must_be(client["type"] == "webauthn.get" and client["challenge"] == challenge, "is not for its statement")
    host = statement["origin"].partition("://")[2].partition(":")[0]
    is_same_site = client["origin"] == statement["origin"] and authenticator[:32] == sha256(host.encode()).digest()
    must_be(is_same_site, "was made on another site")
    must_be(authenticator[32] & 0b101 == 0b101, "was made without user verification")
    return statement


def seconds(time):
    return datetime.fromisoformat(time[:19] + "+00:00").timestamp()


def check_verdict(verdict, event, time, request, passkeys, used):
    """Compares a verdict with its signature, and says what that proves. `used` has the earlier statements."""
    approver, is_denial, signed = verdict["approver"], verdict["decision"] == "DENY", verdict.get("signature")
    what, name = "denial" if is_denial else "approval", approver.removeprefix("passkeys:")
    if signed is None:
        return f"the {what} by {approver} has no signature"

    def must_be(condition, why, code=1):
        must(condition, f"the signature of {ascii(approver)[1:-1]} {why}", code)

    statement = signed_statement(signed, must_be)
    must_be(signed["statement"] not in used, "was used before")
    used.add(signed["statement"])
    if "context" not in request:
        return f"the signature of {approver} proves nothing, because the context is not in this file"
    operation = sha256("\0".join(request[part] for part in ("workspace_id", "action", "context")).encode())
    cooldown_end = event["event_time"] + (0 if statement["allow_retry"] else request["deny_cooldown_ms"] * 1000)
    is_denied = event["state"] == "DENIED" and (
        event.get("cooldown_end") == cooldown_end or event["type"] == "DENIAL_LIFTED"
    )
    is_stale = not is_denial and event["type"] in ("REVIEWED", "APPROVED") and "stale_time" in event
    for part, is_same in {
        "request": (statement["namespace"], statement["approval_id"]) == (request["namespace"], event["approval_id"]),
        "operation": statement["request_hash"] == operation.hexdigest(),
        "person": statement["approver"] == approver,
        "decision": statement["decision"] == verdict["decision"]
        and statement["allow_retry"] == verdict.get("allow_retry", False)
        and (is_denied if is_denial else not statement["allow_retry"]),
        "reason": statement["reason"] == verdict["reason"],
        "last run": not is_stale or event["stale_time"] <= (statement["last_run"] or 0),
    }.items():
        must_be(is_same, f"is for another {part}")
    passkey, site = signed["assertion"]["passkey"], statement["origin"]
    if passkeys is None:
        return f"{what} signed on {site} with the passkey {passkey}; that it is {name}'s is the server's claim, which --passkeys checks"
    key = next((key for key in passkeys["passkeys"] if key["id"] == passkey), None)
    must_be(key, f"is from the passkey {passkey!a}, which is not in the list of passkeys", 2)
    must_be(key["public_key"] == signed["assertion"]["public_key"], f"is not from the passkey {passkey}")
    must_be(key["principal"] == approver, f"is from a passkey of {key['principal']}")
    # A minute of tolerance, for a decision in flight and for the clock after a failover.
    start, end = seconds(key["register_time"]) - 60, seconds(key["remove_time"] or "9999-01-01T00:00:00") + 60
    must_be(start <= time // 10**6 <= end, f"is from a time when the passkey {passkey} was not registered")
    removed = f"; it was removed at {key['remove_time']}" if key["remove_time"] else ""
    return f"{what} signed with {name}'s passkey {passkey} on {site}{removed}"


def check_verdicts(story, namespace, passkeys):
    """For each event, a line about each verdict that the event before it lacks."""
    request = {**story[0][0].get("request", {}), **story[0][1].get("request", {}), "namespace": namespace}
    must(not any("request" in part for entry in story[1:] for part in entry), "a later event has a request of its own")
    version, earlier, used, lines = 0, [], set(), []
    for event, private in story:
        lines.append([])
        new = [verdict for verdict in private.get("verdicts", []) if verdict not in earlier]
        decides = event["type"] in ("REVIEWED", "APPROVED", "DENIED")
        for verdict in new:
            is_own = decides and verdict == private["verdicts"][-1]
            time = event["event_time"] if is_own or event["version"] == version + 1 else verdict["verdict_time"]
            lines[-1].append(check_verdict(verdict, event, time, request, passkeys, used))
        if private is not ABSENT:
            must(
                not decides or new and new[-1]["approver"] == private.get("actor"),
                "a decision lacks its actor's verdict",
            )
            version, earlier = event.get("version"), private.get("verdicts", [])
    return lines


def check(receipt, keys, passkeys):
    must(
        passkeys is None or passkeys["format"] == "approval-authority-passkeys/1",
        "the list of passkeys has another format",
        2,
    )
    must(receipt["format"] == "approval-authority-receipt/1", "the format is unknown", 2)
    must(receipt["events"], "the receipt has no events", 2)
    known = receipt.keys() == {"format", "events"}
    known = known and all(
        {"leaf", "proof"} <= entry.keys() <= {"leaf", "private", "proof"} for entry in receipt["events"]
    )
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
        place = (
            (event["id"], 1, index)
            if event["type"] == "BUDGET_USED"
            else (event["approval_id"], event["version"], index)
        )
        follows = before is None or (place[0] == before[0] and place[2] > before[2])
        must(follows and place[1] == (before[1] if before else 0) + 1, "an event is missing")
        before = place
        # Copies of one checkpoint can have different signatures.
        heads.add((origin, size, root))
        story.append((event, json.loads(private) if private else ABSENT))
    must(len(heads) == 1, "the events belong to different checkpoints")
    signatures = check_verdicts(story, origin.split("/")[-2], passkeys)
    print(f"verified: these events are in the log {origin}, as signed at revision {size}\n")
    for (event, private), lines in zip(story, signatures):
        when = datetime.fromtimestamp(event["event_time"] // 10**6, timezone.utc)
        actor = private.get("actor", "the authority")
        if private is ABSENT and event["type"] in ("ESCALATED", "EXPIRED"):
            actor = "the authority"
        print(f"{when:%Y-%m-%d %H:%M:%S} UTC  {event['type']} by {event.get('actor', actor)!a}")
        details = {**event.get("request", {}), **private.get("request", {}), "result": event.get("result")}
        if event["type"] == "CANCELLED":
            details["cause"] = " ".join(event["cancellation"].values())
        if event["type"] == "BUDGET_USED":
            details = {name: {**event, **private}.get(name) for name in USE_FIELDS}
        details["decided by a program"] = [v["approver"] for v in private.get("verdicts", []) if v.get("by_reviewer")]
        verdicts = [f"{v['approver']}: {v['decision']} {v['reason']}" for v in private.get("verdicts", [])]
        for name, value in {**details, "verdicts": verdicts, "note": private.get("note")}.items():
            if value not in (None, "", []):
                print(f"{'':25}{name}: {value!a}")
        for line in lines:
            print(f"{'':25}{line.encode('unicode_escape').decode()}")
    print(*["", *LIMITS], sep="\n")


def load(path):
    with open(path, encoding="utf-8", newline="") as file:
        return json.load(file, object_pairs_hook=members)


def main(arguments):
    passkeys = None
    if "--passkeys" in arguments[:-1]:
        at = arguments.index("--passkeys")
        passkeys, arguments = load(arguments[at + 1]), arguments[:at] + arguments[at + 2 :]
    must(len(arguments) > 1, "usage: check_receipt.py FILE PUBLIC_KEY... [--passkeys FILE]", 2)
    check(load(arguments[0]), arguments[1:], passkeys)


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except CheckError as error:
        sys.exit(print(f"{'altered' if error.code == 1 else 'cannot verify'}: {error}") or error.code)
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError, OSError) as error:
        sys.exit(print(f"cannot verify: the file is not a receipt: {error!r}") or 2)
