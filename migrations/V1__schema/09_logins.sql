-- Passkeys and the inbox's sessions.

CREATE TABLE passkeys (
    id              uuid        NOT NULL,
    principal       text        NOT NULL,
    user_handle     uuid        NOT NULL,
    invitation_hash bytea       NOT NULL,
    invite_time     timestamptz NOT NULL,
    expire_time     timestamptz NOT NULL,
    credential_id   bytea,
    credential      jsonb,
    name            text        NOT NULL DEFAULT '',
    register_time   timestamptz,
    sign_count      bigint      NOT NULL DEFAULT 0,
    use_time        timestamptz,
    remove_time     timestamptz,
    CONSTRAINT passkeys_pkey PRIMARY KEY (id),
    CONSTRAINT passkeys_credential_id_key UNIQUE (credential_id),
    CONSTRAINT passkeys_invitation_hash_check CHECK (octet_length(invitation_hash) = 32),
    CONSTRAINT passkeys_name_length_check CHECK (char_length(name) <= 40),
    CONSTRAINT passkeys_registration_check
        CHECK (num_nulls(credential_id, credential, register_time) IN (0, 3))
);
COMMENT ON TABLE passkeys IS
    'Invitations, and the passkeys that were registered with them. '
    'Only the schema''s owner adds or removes one';
COMMENT ON COLUMN passkeys.id IS
    'Names the invitation in its link, and later the passkey. Not a secret';
COMMENT ON COLUMN passkeys.principal IS 'The principal that signs in with it';
COMMENT ON COLUMN passkeys.user_handle IS
    'WebAuthn''s id of the person, shared by all their passkeys';
COMMENT ON COLUMN passkeys.invitation_hash IS 'SHA-256 of the secret in the invitation''s link';
COMMENT ON COLUMN passkeys.invite_time IS 'When the invitation was created';
COMMENT ON COLUMN passkeys.expire_time IS 'When the invitation expires. A passkey does not expire';
COMMENT ON COLUMN passkeys.credential_id IS
    'WebAuthn''s id of the passkey; null: the invitation is unused';
COMMENT ON COLUMN passkeys.credential IS
    'The public key and its flags, as webauthn-rs serialises them';
COMMENT ON COLUMN passkeys.name IS
    'Chosen at the registration, so that people can tell their passkeys apart';
COMMENT ON COLUMN passkeys.register_time IS 'When the invitation was used';
COMMENT ON COLUMN passkeys.sign_count IS
    'The last signature counter. Synced passkeys always send 0';
COMMENT ON COLUMN passkeys.use_time IS 'The last accepted signature; null: none';
COMMENT ON COLUMN passkeys.remove_time IS
    'When the passkey or invitation was removed; null: it was not';

CREATE FUNCTION register_passkey(
    id_ uuid, secret text, credential_id_ bytea, credential_ jsonb, name_ text
) RETURNS boolean
    LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    time_ timestamptz := approval_authority.clock();
    principal_ text := (SELECT p.principal FROM approval_authority.passkeys AS p WHERE p.id = id_);
BEGIN
    -- In one order, or two registrations of a person could deadlock.
    PERFORM p.id FROM approval_authority.passkeys AS p
    WHERE p.principal = principal_ AND p.register_time IS NULL AND p.remove_time IS NULL
    ORDER BY p.id FOR NO KEY UPDATE;
    UPDATE approval_authority.passkeys AS p
    SET credential_id = credential_id_, credential = credential_, name = name_,
        register_time = time_
    WHERE p.id = id_ AND p.invitation_hash = sha256(convert_to(secret, 'UTF8'))
        AND p.register_time IS NULL AND p.remove_time IS NULL AND p.expire_time > time_;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    UPDATE approval_authority.passkeys AS p SET remove_time = time_
    WHERE p.principal = principal_ AND p.register_time IS NULL AND p.remove_time IS NULL;
    RETURN true;
END
$$;
COMMENT ON FUNCTION register_passkey(uuid, text, bytea, jsonb, text) IS
    'Uses an invitation and ends the person''s others; false if it is not open. '
    'It takes the secret, not the hash, which a thief of the service''s password can read';

CREATE TABLE passkey_announcements (
    passkey  uuid NOT NULL,
    endpoint text COLLATE "C" NOT NULL,
    CONSTRAINT passkey_announcements_pkey PRIMARY KEY (passkey, endpoint),
    CONSTRAINT passkey_announcements_passkey_fkey FOREIGN KEY (passkey)
        REFERENCES passkeys (id)
);
COMMENT ON TABLE passkey_announcements IS 'Which endpoints were notified of which new passkeys';
COMMENT ON COLUMN passkey_announcements.passkey IS 'The new passkey';
COMMENT ON COLUMN passkey_announcements.endpoint IS 'As in the configuration';

CREATE TABLE challenge_key (
    secret bytea NOT NULL,
    CONSTRAINT challenge_key_pkey PRIMARY KEY (secret)
);
COMMENT ON TABLE challenge_key IS
    'One row. Servers sign passkey challenges with it instead of storing them, '
    'so a visitor causes no write';
COMMENT ON COLUMN challenge_key.secret IS
    'An HMAC key. It makes challenges, but cannot answer them';
INSERT INTO challenge_key (secret)
VALUES (uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()));

CREATE TABLE used_challenges (
    hash        bytea       NOT NULL,
    expire_time timestamptz NOT NULL,
    CONSTRAINT used_challenges_pkey PRIMARY KEY (hash)
);
COMMENT ON TABLE used_challenges IS
    'Challenges that a passkey has answered, so that no answer is accepted twice';
COMMENT ON COLUMN used_challenges.hash IS 'SHA-256 of the challenge';
COMMENT ON COLUMN used_challenges.expire_time IS
    'When the challenge expires. The row is deleted some time later';

CREATE TABLE sessions (
    key_hash    bytea       NOT NULL,
    principal   text        NOT NULL,
    groups      jsonb       NOT NULL,
    alias       text,
    may_approve boolean     NOT NULL,
    login_time  timestamptz,
    login_for   text,
    passkey     uuid,
    -- The service cannot set this time, so an attacker with its password cannot leave behind a
    -- session that never expires.
    create_time timestamptz NOT NULL DEFAULT clock(),
    use_time    timestamptz NOT NULL,
    CONSTRAINT sessions_pkey PRIMARY KEY (key_hash),
    CONSTRAINT sessions_key_hash_check CHECK (octet_length(key_hash) = 32),
    CONSTRAINT sessions_passkey_check
        CHECK ((passkey IS NOT NULL) = starts_with(principal, 'passkeys:')),
    -- Otherwise a forged session could stand in for the passkey prompt of confirm = "login".
    CONSTRAINT sessions_passkey_login_time_check CHECK (passkey IS NULL OR login_time IS NULL)
);
COMMENT ON TABLE sessions IS 'People who are signed in to the inbox page';
COMMENT ON COLUMN sessions.key_hash IS 'SHA-256 of the key in the browser''s cookie';
COMMENT ON COLUMN sessions.principal IS 'Who is signed in';
COMMENT ON COLUMN sessions.groups IS 'The principal''s groups at the login';
COMMENT ON COLUMN sessions.alias IS 'The name that the issuer vouches for; null: none';
COMMENT ON COLUMN sessions.may_approve IS
    'False if the issuer has an alias_claim and the login lacked it';
COMMENT ON COLUMN sessions.login_time IS 'When the person logged in; null: unknown';
COMMENT ON COLUMN sessions.login_for IS
    'The page for whose decision the person logged in again; null: none';
COMMENT ON COLUMN sessions.passkey IS
    'The passkey of the login. The session ends when it is removed; null: another login';
COMMENT ON COLUMN sessions.create_time IS 'When the session began';
COMMENT ON COLUMN sessions.use_time IS 'The last request, to the minute';
