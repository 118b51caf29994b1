-- Tables and sample users. Run it once, as root. Every user can edit every document.
CREATE NAMESPACE editor;

CREATE TABLE editor.updates (doc TEXT, id UUID, data BYTES, PRIMARY KEY (doc, id))
  WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC');

CREATE TABLE editor.cursors (doc TEXT, client BIGINT, state BYTES, PRIMARY KEY (doc, client))
  WITH (TYPE='STREAM', TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC', ON_DISCONNECT='DELETE');

CREATE USER IF NOT EXISTS 'anna' WITH PASSWORD 'Wonderland-1865' ROLE 'user';
CREATE USER IF NOT EXISTS 'ben' WITH PASSWORD 'Builder-1999' ROLE 'user';
