# `make` starts the service with a database of its own, `make check` is the quick test, and a change must pass `make lint test-all`.
# `scripts/tool` finds or fetches the other programs that these need.

# rustup's programs, for shells that have not read its environment file.
export PATH := $(PATH):$(HOME)/.cargo/bin

target := $(or $(CARGO_TARGET_DIR),target)
debug := $(target)/debug

# For tests that compute for minutes. Debug assertions and overflow checks stay on. Cargo.toml explains the single codegen unit.
optimised := CARGO_PROFILE_DEV_OPT_LEVEL=2 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 CARGO_INCREMENTAL=0

PREFIX ?= $(or $(CARGO_HOME),$(HOME)/.cargo)

# Cheap ones first.
checks := fmt ruff biome shellcheck gofmt go-tidy machete check-architecture check-sql test-checks deploy check-workflows buf check-api clippy rustdoc deny check-types

.DEFAULT_GOAL := run
.PHONY: run install check test test-all test-extended test-weekly update-snapshots docs generate pictures update-api-image fixtures agent-test deep-models fuzz mutants bench failover dist dist-test image-test systemd-test compose-test lint format advisories $(checks) mypy tsc go-vet list-checks binary linker postgres help

run: postgres binary ## start a local service; ARGS="--listen 127.0.0.1:50052" is passed to `dev`
	pg_bin=$$(scripts/tool postgres) && PG_BIN=$$pg_bin $(debug)/approval-authority dev $(ARGS)

# One build, so that both programs share their libraries.
install: linker ## build the server and approvalctl, and install them in PREFIX/bin, by default ~/.cargo/bin
	cargo build --release --locked --package approval-authority --package approval-cli --features approval-authority/jemalloc
	install -D -t "$(PREFIX)/bin" $(target)/release/approval-authority $(target)/release/approvalctl

check: fmt clippy ## run rustfmt, clippy and the unit tests; needs no PostgreSQL and downloads no tools
	cargo test --workspace --locked --lib

test: linker ## run the unit tests, the guarantees, the API and a tour, with only PostgreSQL; ARGS=NAME selects among all tests, PG_BIN=DIR a PostgreSQL
	scripts/test $(if $(ARGS),all $(ARGS),basic)

test-all: linker ## also run the other areas, the tests with browsers, proxies and other languages, and the stress tests
	scripts/test all

test-extended: linker ## run only the tests that test-all adds
	scripts/test extended

test-weekly: linker ## run the tests that mainly exercise other people's software, or wait for minutes
	scripts/test weekly

update-snapshots: linker ## accept the current terminal output and messages, ARGS=NAME for some tests; review them with git diff
	INSTA_UPDATE=always scripts/test all $(ARGS)

docs: binary ## build the documentation site in target/docs/site, and check its links and anchors
	scripts/docs build $(debug)/approval-authority

generate: binary ## regenerate the reference pages and the Go code after a change to the commands, the proto, the metrics or the schema
	clients/go/generate
	scripts/docs update $(debug)/approval-authority
	UPDATE_DOCS=1 scripts/test all every_metric_is_documented schema_is_documented

pictures: binary ## regenerate the screenshots in docs/images; downloads Claude Code
	FONTCONFIG_FILE=$$(scripts/tool fonts) && python=$$(scripts/tool python-pillow) && \
	export FONTCONFIG_FILE PICTURES=$(abspath $(target)/pictures) && mkdir -p "$$PICTURES" && \
	scripts/test all odd_name_among_200_requests heading_with_a_uuid lead_sees_who_has_approved first_screen_of_a_group page_shows_the_question && scripts/test all tenant_signs_up_grows && \
	"$$python" scripts/pictures $(debug) "$$PICTURES"

update-api-image: ## record the proto files in the image that check-api compares them with
	buf=$$(scripts/tool buf) && "$$buf" build proto --path proto/approvals --exclude-source-info -o proto/image.binpb

fixtures: postgres binary ## record this version's database and files in tests/fixtures, which later versions must read
	pg_bin=$$(scripts/tool postgres) && PG_BIN=$$pg_bin PATH="$(abspath $(debug)):$$PATH" tests/fixtures/generate

agent-test: linker ## run the tests that need large downloads: CrewAI, smolagents, Mastra, Temporal, and the coding agents
	scripts/test all large_agents_are_gated

deep-models: linker ## run the model checks at their full depth
	DEEP_MODELS=1 $(optimised) cargo test --locked --package approval-core --lib model_tests -- --include-ignored

fuzz: linker ## run the fuzz tests at depth, CASES=25000; SEED=NUMBER repeats a run
	export PROPTEST_CASES=$(or $(CASES),25000) PROPTEST_RNG_SEED=$(or $(SEED),$$(date +%s)); \
	export $(optimised); \
	cargo test --locked --workspace --lib --no-fail-fast -- fuzz_tests --include-ignored && \
	cargo test --locked --package approval-shell -- --include-ignored || \
	{ echo "to repeat this run: make fuzz CASES=$$PROPTEST_CASES SEED=$$PROPTEST_RNG_SEED" >&2; exit 1; }

# Most tests of the routes are in approval-policy.
mutants: linker ## check that the unit tests notice changes to the core's and the routes' rules; ARGS=--iterate repeats only the survivors
	mutants=$$(scripts/tool cargo-mutants) && mkdir -p target/mutants && export CARGO_INCREMENTAL=1 && \
	"$$mutants" mutants --package approval-core --output target/mutants/core $(ARGS) && \
	"$$mutants" mutants --package approval-routes --cargo-arg=--package=approval-policy --output target/mutants/routes $(ARGS)

bench: postgres linker ## run the benchmarks, BENCH=peers only that one; compare figures only within one run
	cargo build --profile ctl --locked --package approval-cli
	install -D $(target)/ctl/approvalctl $(target)/release-lto/approvalctl
	pg_bin=$$(scripts/tool postgres) && PG_BIN=$$pg_bin cargo bench --profile release-lto --locked --features jemalloc --bench '$(or $(BENCH),*)' $(ARGS)

failover: linker ## test database failover under load, as root, MINUTES=10; see scripts/failover
	scripts/failover $(or $(MINUTES),10)

dist: linker ## build a release into dist/, on Debian 12: programs, wheel, images, chart, clients
	scripts/dist/build

dist-test: ## test dist/ as a new user would, as root, on a system without Rust
	scripts/dist/test

systemd-test: ## test the systemd unit, as root, in a freshly booted Debian; see scripts/test-systemd
	cargo build --release --locked --package approval-authority --features jemalloc && scripts/test-systemd

compose-test: ## test deploy/compose.yaml, with docker and the image it names; see scripts/test-compose
	scripts/test-compose

image-test: ## test a container image, IMAGE=NAME, with docker, podman or buildah; see scripts/test-image
	scripts/test-image $(IMAGE)

lint: $(checks) ## run all static checks

format: ## format the code of every language, and apply the safe fixes of ruff and Biome
	cargo fmt --all
	scripts/lint gofmt --fix
	scripts/lint ruff --fix
	scripts/lint biome --fix

ruff: ## lint the Python code, and check its formatting
	scripts/lint ruff

biome: ## lint TypeScript, JavaScript and CSS, and check their formatting
	scripts/lint biome

shellcheck: ## lint the shell scripts
	scripts/lint shellcheck

gofmt: ## check the formatting of the Go code
	scripts/lint gofmt

go-tidy: ## check that go.mod and go.sum match the Go code
	scripts/go -C clients/go mod tidy -diff
	scripts/go -C examples/gin mod tidy -diff

check-types: tsc go-vet mypy ## run tsc, go-vet and mypy

tsc: ## check the types of the TypeScript client and of the page's forms
	scripts/check-types tsc

go-vet: ## check the Go client and its tests with go vet
	scripts/go -C clients/go vet -tags conformance ./...

mypy: ## check the types of the Python client
	scripts/check-types mypy

fmt: ## check the formatting of the Rust code
	cargo fmt --all --check
	# rustfmt does not wrap comments. Tables cannot be wrapped.
	! git grep -nE '^.{101,}$$' -- '*.rs' | grep -E ':[0-9]+: *//[/!]? [^|]'

clippy: linker ## check the code with clippy; warnings are errors
	cargo clippy --workspace --all-targets --locked -- -D warnings

# With the examples, dependencies get the same features as for clippy, so they are checked once.
rustdoc: linker ## build the documentation of the crates; warnings are errors
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --locked --lib --examples --no-deps --keep-going

deploy: ## validate the files in deploy/ against their schemas
	scripts/check-deploy

buf: ## lint the proto files
	buf=$$(scripts/tool buf) && "$$buf" lint proto

check-api: ## check that no change to the proto files breaks clients
	scripts/check-api

deny: ## check licences, sources and unwanted crates
	deny=$$(scripts/tool cargo-deny) && "$$deny" --workspace --locked check bans licenses sources

machete: ## check for unused dependencies
	machete=$$(scripts/tool cargo-machete) && "$$machete"

advisories: ## check dependencies for known vulnerabilities; needs the network, so not part of lint
	deny=$$(scripts/tool cargo-deny) && "$$deny" --workspace --locked check advisories

check-architecture: ## check the direction of dependencies
	scripts/check-architecture

check-sql: ## check that the SQL stays portable and preserves the guarantees
	scripts/check-sql

check-workflows: ## check the GitHub Actions workflows
	actionlint=$$(scripts/tool actionlint) && "$$actionlint"

test-checks: ## test check-architecture, check-sql, find-postgres, the names of migrations, and the checks before a release
	scripts/test-checks
	scripts/test-find-postgres
	scripts/test-migration-names
	scripts/dist/test-notes

# For .ci/run, which times each.
list-checks:
	@echo $(checks)

# With the examples, libraries get the same features as for the tests, so they are compiled once.
binary: linker
	cargo build --workspace --locked --bins --examples $(CARGO_OPTIONS)

# Comes before a build, so that a missing PostgreSQL fails at once.
postgres:
	@scripts/tool postgres >/dev/null

# Rust links with the C compiler, which a fresh Debian does not have.
linker:
	@command -v cc >/dev/null || scripts/apt-install gcc libc6-dev

help: ## list the make targets
	@sed -nE 's/^([a-z-]+):[^#]*## (.*)/\1\t\2/p' $(MAKEFILE_LIST) | expand -t 20
