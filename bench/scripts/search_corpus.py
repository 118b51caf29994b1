"""Real text and real embeddings for measure-search.py.

The text is the glosses of WordNet 3.0 (Princeton University, WordNet licence), from Debian's package wordnet-base. A gloss
has about as many words as a chat message. The embeddings come from the ONNX export of sentence-transformers/all-MiniLM-L6-v2.
"""

import random
from pathlib import Path

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"
DIMENSIONS = 384
BATCH_TEXTS = 64


def glosses(count: int) -> list[str]:
    """Returns distinct glosses in a fixed random order."""
    files = Path("/usr/share/wordnet").glob("data.*")
    lines = [line for file in files for line in file.read_text().splitlines()]
    texts = sorted({line.partition(" | ")[2].strip() for line in lines if " | " in line})
    return random.Random(1).sample(texts, count)


def embeddings(texts: list[str], cache: Path) -> np.ndarray:
    """Returns a unit vector for each text. The first call takes minutes, and saves its result in `cache`."""
    if cache.exists():
        return np.load(cache)
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    model = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"))
    vectors = np.empty((len(texts), DIMENSIONS), np.float32)
    encoded = [one.ids[: sum(one.attention_mask)] for one in map(tokenizer.encode, texts)]
    lengths = np.array([len(ids) for ids in encoded])
    # Texts of equal length need no padding.
    for length in set(lengths):
        equal = np.flatnonzero(lengths == length)
        for rows in np.array_split(equal, len(equal) // BATCH_TEXTS + 1):
            ids = np.array([encoded[row] for row in rows], np.int64)
            inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
            vectors[rows] = model.run(None, inputs)[0].mean(axis=1)
    vectors /= np.linalg.norm(vectors, axis=1, keepdims=True)
    np.save(cache, vectors)
    return vectors
