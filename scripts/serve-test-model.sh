#!/usr/bin/env bash
# Serves a small chat model with llama.cpp, for the long tests. The first run downloads about 450 MB.
#   scripts/serve-test-model.sh OPTION...    the options of llama-server
set -euo pipefail
cd "$(dirname "$0")"

LLAMA=9222
MODEL=HuggingFaceTB/SmolLM2-135M-Instruct
server=$HOME/.cache/kalamdb/llama.cpp-$LLAMA/bin/llama-server
model=$HOME/.cache/kalamdb/${MODEL#*/}.gguf

[ -x "$server" ] || ./prebuilt.sh llama.cpp $LLAMA 'cpu*'
if [ ! -f "$model" ]; then
    staging=$(mktemp -d "$model.XXXXXX")
    python3 -m venv "$staging"
    "$staging/bin/pip" install --quiet --disable-pip-version-check gguf==0.19.0 huggingface-hub ml-dtypes safetensors
    "$staging/bin/python" convert-model.py $MODEL "$staging/model"
    mv "$staging/model" "$model"
    rm -r "$staging"
fi
exec "$server" --model "$model" "$@"
