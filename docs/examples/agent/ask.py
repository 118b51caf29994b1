"""Asks the worker a question, and prints its answer."""

from kalam_link import Client

ada = Client("http://localhost:8080", user="ada", password="Analytical-1843", namespace="ai")
ada.query("INSERT INTO turns (conversation, question) VALUES ($1, $2)", ["second", "What is a topic?"])
for turns in ada.live("SELECT answer FROM turns WHERE conversation = 'second' AND status = 'done'"):
    if turns:
        print(turns[0]["answer"])
        break
