/**
 * Wraps a component so that it re-renders only when a prop changes. `preact/compat` has `memo` too, but importing it
 * adds overhead to every element.
 */
import { Component, type ComponentChildren } from "preact";

export const memo = <P extends object>(draw: (props: P) => ComponentChildren) =>
  class extends Component<P> {
    override shouldComponentUpdate(next: P): boolean {
      const names = new Set([...Object.keys(this.props), ...Object.keys(next)]) as Set<keyof P>;
      return [...names].some((name) => this.props[name] !== next[name]);
    }

    override render(props: P): ComponentChildren {
      return draw(props);
    }
  };
