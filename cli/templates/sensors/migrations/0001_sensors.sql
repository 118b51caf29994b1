CREATE NAMESPACE iot;

-- PUBLIC puts all devices' readings into one set of rows. With only an INSERT policy, devices read nothing.
CREATE STREAM TABLE iot.sensor_data (
  device TEXT NOT NULL,
  measured_at TIMESTAMP NOT NULL DEFAULT NOW(),
  temperature DOUBLE NOT NULL CHECK (temperature BETWEEN -100 AND 200)
) WITH (TTL_SECONDS=60, ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='SERVICE', OWNER_COLUMN='device');
CREATE POLICY devices_write ON iot.sensor_data FOR INSERT WITH CHECK (device = CURRENT_USER());

-- Hourly totals, kept for 90 days. The topic outlives the readings, so the totals are exact even after a pause.
CREATE SHARED TABLE iot.metrics (
  hour TIMESTAMP, device TEXT, n BIGINT NOT NULL, total DOUBLE NOT NULL, PRIMARY KEY (hour, device)
) WITH (ACCESS_LEVEL='PRIVATE', RETENTION_SECONDS=7776000);
CREATE TOPIC iot.readings RETENTION_HOURS 24;
ALTER TOPIC iot.readings ADD SOURCE iot.sensor_data ON INSERT;
CREATE SCHEDULE iot.hourly EVERY '2 seconds' FROM TOPIC iot.readings AS
INSERT INTO iot.metrics (hour, device, n, total)
SELECT date_trunc('hour', _at), device, count(*), sum(temperature) FROM batch GROUP BY 1, 2
ON CONFLICT (hour, device) DO UPDATE SET n = metrics.n + EXCLUDED.n, total = metrics.total + EXCLUDED.total;

-- One alert per device, until an administrator deletes it.
CREATE SHARED TABLE iot.alerts (device TEXT PRIMARY KEY, peak DOUBLE NOT NULL) WITH (ACCESS_LEVEL='PRIVATE');
CREATE TOPIC iot.hot_readings;
ALTER TOPIC iot.hot_readings ADD SOURCE iot.sensor_data ON INSERT WHERE temperature > 30;
CREATE SCHEDULE iot.raise_alerts FROM TOPIC iot.hot_readings AS
INSERT INTO iot.alerts SELECT device, max(temperature) FROM batch GROUP BY device
ON CONFLICT (device) DO UPDATE SET peak = greatest(alerts.peak, EXCLUDED.peak);
