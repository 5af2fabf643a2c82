# shellcheck shell=bash
# Prepares a test of third-party clients: source setup.sh SOURCES, in the root of the repository
# Installs the tools, starts a gateway at $url, and changes to a temporary copy of SOURCES.
source .ci/tools.sh
source tests/external/support/gateway.sh
here=tests/external/support/third_party_clients

install_python third_party_clients -r "$here/requirements.txt"
install_node third_party_clients "$here"/package*.json
export MYPY_CACHE_DIR=$tools/mypy_cache

build_redlockd
start_gateway "$redlockd"

cp -r "$1"/* "$scratch"
cd "$scratch" || exit
ln -s "$node_tools/node_modules" .
