import { useLiveQuery } from "kalam-link/react";

// The query needs no time filter, because the readings expire after a minute.
const POINTS = `SELECT device, date_trunc('second', measured_at) AS at, avg(temperature) AS temperature
  FROM iot.sensor_data GROUP BY 1, 2 ORDER BY 1, 2`;
const WINDOW_MS = 60_000;
const DEGREES_MAX = 40;

/** Draws one line per device. */
export function Chart() {
  const { rows, error } = useLiveQuery(POINTS);
  if (error) return <p role="alert">{error.message}</p>;
  const devices = [...new Set(rows.map(({ device }) => device))];
  const color = (index: number) => `hsl(${225 + index * 137} 65% 52%)`;
  const line = (device: string) =>
    rows
      .filter((row) => row.device === device)
      .map(
        ({ at, temperature }) => `${at.getTime() - Date.now()},${-temperature}`,
      )
      .join(" ");
  return (
    <figure>
      <svg role="img" aria-label="Temperature by device" className="chart">
        {[0, 10, 20, 30].map((degrees) => {
          const y = `${100 - (100 * degrees) / DEGREES_MAX}%`;
          return (
            <g key={degrees}>
              <line x2="100%" y1={y} y2={y} />
              <text y={y} dy={-4}>
                {degrees} °C
              </text>
            </g>
          );
        })}
        <svg
          aria-hidden
          viewBox={`${-WINDOW_MS} ${-DEGREES_MAX} ${WINDOW_MS} ${DEGREES_MAX}`}
          preserveAspectRatio="none"
        >
          {devices.map((device, index) => (
            <polyline
              key={device}
              points={line(device)}
              stroke={color(index)}
            />
          ))}
        </svg>
      </svg>
      <figcaption>
        {devices.map((device, index) => (
          <span key={device} style={{ borderColor: color(index) }}>
            {device}
          </span>
        ))}
      </figcaption>
    </figure>
  );
}
