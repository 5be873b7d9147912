# `make` starts the service with a database of its own, `make check` is the quick test, and a change must pass `make lint test`.
# `scripts/tool` finds or fetches the other programs that these need.

# rustup's programs, for shells that have not read its environment file.
export PATH := $(PATH):$(HOME)/.cargo/bin

# Cheap ones first.
checks := fmt check-architecture check-sql test-checks deploy check-workflows buf clippy deny

.DEFAULT_GOAL := run
.PHONY: run check test agent-test bench failover dist dist-test image-test systemd-test compose-test lint advisories $(checks) list-checks linker help

run: linker ## start the service for trying it out; ARGS="--listen 127.0.0.1:50052" goes to `dev`
	pg_bin=$$(scripts/tool postgres) && PG_BIN=$$pg_bin cargo run --locked -- dev $(ARGS)

check: fmt clippy ## run rustfmt, clippy and the unit tests; needs no PostgreSQL and downloads no tools
	cargo test --workspace --locked --lib

test: linker ## run the tests; ARGS="name" for some, PG_BIN=DIR for another server
	scripts/test $(ARGS)

agent-test: linker ## test with the large downloads: CrewAI, smolagents, Mastra, Temporal, and the coding agents
	scripts/test --ignored large_agents

bench: linker ## measure; figures of one run belong together
	pg_bin=$$(scripts/tool postgres) && PG_BIN=$$pg_bin cargo bench --locked --bench '*' $(ARGS)

failover: linker ## let the primary of a cluster fail under load, as root, MINUTES=10; see scripts/failover
	scripts/failover $(or $(MINUTES),10)

dist: linker ## build what a release consists of: program, images, chart, clients
	scripts/dist/build

dist-test: ## test dist/ as a new user would, as root, where there is no Rust
	scripts/dist/test

systemd-test: ## test the systemd unit, as root, in a Debian that is booted for it; see scripts/test-systemd
	cargo build --release --locked && scripts/test-systemd

compose-test: ## test deploy/compose.yaml, with docker and the image it names; see scripts/test-compose
	scripts/test-compose

image-test: ## test a container image, IMAGE=NAME, with docker, podman or buildah; see scripts/test-image
	scripts/test-image $(IMAGE)

lint: $(checks) ## check all that can be checked without running it

fmt: ## check the format of the code
	cargo fmt --all --check
	# rustfmt does not wrap comments. Tables cannot be wrapped.
	! git grep -nE '^.{101,}$$' -- '*.rs' | grep -E ':[0-9]+: *//[/!]? [^|]'

clippy: linker ## check the code with clippy; warnings are errors
	cargo clippy --workspace --all-targets --locked -- -D warnings

deploy: ## check the files of deploy/ against the schemas of those who read them
	scripts/check-deploy

buf: ## check the style of the proto files
	buf=$$(scripts/tool buf) && "$$buf" lint proto

deny: ## check licences, sources and unwanted crates
	deny=$$(scripts/tool cargo-deny) && "$$deny" --locked check bans licenses sources

advisories: ## check dependencies for known vulnerabilities, whose list is fetched; not a part of lint
	deny=$$(scripts/tool cargo-deny) && "$$deny" --locked check advisories

check-architecture: ## check the direction of dependencies
	scripts/check-architecture

check-sql: ## check that the SQL stays portable and keeps the promises
	scripts/check-sql

check-workflows: ## check the workflows for GitHub Actions
	scripts/check-workflows

test-checks: ## check check-architecture and check-sql
	scripts/test-checks

# For .ci/run, which times each.
list-checks:
	@echo $(checks)

# Rust links with the C compiler, which a fresh Debian does not have.
linker:
	@command -v cc >/dev/null || scripts/apt-install gcc libc6-dev

help: ## list the make targets
	@sed -nE 's/^([a-z-]+):[^#]*## (.*)/\1\t\2/p' $(MAKEFILE_LIST) | expand -t 20
