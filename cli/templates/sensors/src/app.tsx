import { useKalam, useLiveQuery } from "kalam-link/react";
import { Chart } from "./chart";
import { Form } from "./shared/form";
import { Page } from "./shared/page";
import type { User } from "./shared/session";
import { Simulator } from "./simulator";

const HOUR = new Intl.DateTimeFormat(undefined, {
  dateStyle: "medium",
  timeStyle: "short",
});

export function App({ user }: { user: User }) {
  return (
    <Page user={user}>
      <Simulator />
      {user.role === "user" ? (
        <p>
          This account is a device. It can send readings, but cannot read any.
        </p>
      ) : (
        <>
          <Alerts />
          <h2>Last minute</h2>
          <Chart />
          <h2>Hourly averages</h2>
          <Averages />
        </>
      )}
    </Page>
  );
}

function Alerts() {
  const client = useKalam();
  const { rows, error } = useLiveQuery("SELECT * FROM iot.alerts");
  if (error) return <p role="alert">{error.message}</p>;
  return (
    <ul className="rows">
      {rows.map(({ device, peak }) => (
        <li key={device}>
          <strong role="alert">
            {device} has reached {peak.toFixed(1)} °C
          </strong>
          <Form
            button="Dismiss"
            onSubmit={() => client.delete("iot.alerts", { device })}
          />
        </li>
      ))}
    </ul>
  );
}

function Averages() {
  const { rows, error } = useLiveQuery(
    "SELECT * FROM iot.metrics ORDER BY hour DESC LIMIT 24",
  );
  if (error) return <p role="alert">{error.message}</p>;
  return (
    <table>
      <thead>
        <tr>
          <th>Hour</th>
          <th>Device</th>
          <th>Readings</th>
          <th>Average</th>
        </tr>
      </thead>
      <tbody>
        {rows.map(({ hour, device, n, total }) => (
          <tr key={`${hour} ${device}`}>
            <td>{HOUR.format(hour)}</td>
            <td>{device}</td>
            <td>{n}</td>
            <td>{(total / Number(n)).toFixed(1)} °C</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
