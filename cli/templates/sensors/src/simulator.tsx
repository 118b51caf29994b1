import { useKalam } from "kalam-link/react";
import { useEffect, useState } from "react";

// `client.insert` would return the new row, which a device may not read.
const SEND = "INSERT INTO iot.sensor_data (temperature) VALUES ($1)";

/** Sends one reading per second, with the signed-in account as the device. */
export function Simulator() {
  const client = useKalam();
  const [temperature, setTemperature] = useState(21);
  const [failure, setFailure] = useState<string>();
  useEffect(() => {
    const send = () =>
      client.query(SEND, [temperature + Math.random() - 0.5]).then(
        () => setFailure(undefined),
        (error) => setFailure(error.message),
      );
    const timer = setInterval(send, 1_000);
    return () => clearInterval(timer);
  }, [client, temperature]);
  return (
    <>
      <label className="form">
        Simulated sensor
        <input
          type="range"
          min={10}
          max={39}
          value={temperature}
          onChange={(event) => setTemperature(event.target.valueAsNumber)}
        />
        {temperature} °C
      </label>
      {failure && <p role="alert">{failure}</p>}
    </>
  );
}
