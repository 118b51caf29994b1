import { useKalam } from "kalam-link/react";
import { Form } from "./form";
import { session, type User, url } from "./session";

/** Lets users download their data, and delete their account with all of it. */
export function Account({ user }: { user: User }) {
  const client = useKalam();
  const download = async () => {
    const job = await client.queryOne("EXPORT USER DATA");
    const { token } = (await session.authOf(user.id)()) as { token: string };
    const response = await fetch(new URL(String(job?.download_url), url[0]), {
      headers: { authorization: `Bearer ${token}` },
    });
    if (!response.ok)
      throw new Error(`the download failed with status ${response.status}`);
    const link = document.createElement("a");
    link.href = URL.createObjectURL(await response.blob());
    link.download = "export.zip";
    link.click();
  };
  return (
    <details>
      <summary>Your account</summary>
      <Form button="Export my data" onSubmit={download} />
      <Form
        button="Delete my account permanently"
        onSubmit={(field) => session.deleteAccount(field("password"))}
      >
        <input
          name="password"
          type="password"
          aria-label="Password"
          placeholder="Password"
          autoComplete="off"
          required
        />
      </Form>
    </details>
  );
}
