-- The vector searches of measure-app-queries.py, in the format of app-queries.sql. pgvector scans both tables exactly.

-- # Nearest 10 of 1,000 vectors
-- exact scan
SELECT id FROM plain ORDER BY embedding <=> :query LIMIT 10;
-- vector index in KalamDB
SELECT id FROM indexed ORDER BY embedding <=> :query LIMIT 10;
