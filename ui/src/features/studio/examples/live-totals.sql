-- Run the script, put the cursor in the SELECT and press Watch live. Then add votes from another window.
CREATE NAMESPACE IF NOT EXISTS demo;
CREATE SHARED TABLE IF NOT EXISTS demo.ideas (id INT PRIMARY KEY, title TEXT NOT NULL);
CREATE SHARED TABLE IF NOT EXISTS demo.votes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), idea_id INT NOT NULL);
INSERT INTO demo.ideas VALUES (1, 'Dark mode'), (2, 'Offline drafts') ON CONFLICT DO NOTHING;
INSERT INTO demo.votes (idea_id) VALUES (1), (1), (2);
SELECT i.title, count(*) AS votes
FROM demo.votes v JOIN demo.ideas i ON i.id = v.idea_id
GROUP BY i.title
ORDER BY votes DESC;
