"""The settings from the environment and from .env."""

import os

from dotenv import load_dotenv

load_dotenv(".env")
KALAM_URL = os.environ["KALAM_URL"]
KALAM_TOKEN = os.environ["KALAM_TOKEN"]
OPENAI_URL = "https://api.openai.com/v1"
OPENAI_BASE_URL = os.environ.get("OPENAI_BASE_URL") or OPENAI_URL
# OPENAI_MODEL names a model of the OpenAI-compatible endpoint, which is OpenAI itself by default.
OPENAI_MODEL = os.environ.get("OPENAI_MODEL", "")
MODEL = os.environ.get("MODEL") or (
    OPENAI_MODEL and f"{'openai' if OPENAI_BASE_URL.startswith(OPENAI_URL) else 'compatible'}:{OPENAI_MODEL}"
)
EMBEDDING_MODEL = os.environ.get("OPENAI_EMBEDDING_MODEL", "")
PROMPT_CHARACTERS = int(os.environ.get("PROMPT_CHARACTERS") or 400_000)
