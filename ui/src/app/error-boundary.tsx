import { Component, type ReactNode, Suspense } from "react";
import { Button } from "~/components/button";
import { ErrorBox } from "~/components/placeholders";

/** An error boundary for lazily loaded code, which fails to load while the server is down or after an upgrade. */
export class ErrorBoundary extends Component<
  { fallback?: ReactNode; children: ReactNode },
  { error?: Error }
> {
  state: { error?: Error } = {};

  static getDerivedStateFromError(error: Error): { error: Error } {
    return { error };
  }

  render(): ReactNode {
    if (!this.state.error) return <Suspense {...this.props} />;
    return (
      <ErrorBox error={this.state.error}>
        <Button onClick={() => location.reload()}>Reload the page</Button>
      </ErrorBox>
    );
  }
}
