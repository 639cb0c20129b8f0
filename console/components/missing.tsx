/** The page of an object that does not exist. */

interface MissingProps {
  readonly kind: "Service" | "Node" | "Network" | "Stack";
  readonly name: string;
  /** False while the list that would have the object is loading. */
  readonly isKnown: boolean;
}

export function Missing({ kind, name, isKnown }: MissingProps) {
  const section = `${kind.toLowerCase()}s`;
  return (
    <>
      <h1>{name}</h1>
      {isKnown && (
        <p class="none">
          {kind} not found. <a href={`/${section}`}>All {section}</a>
        </p>
      )}
    </>
  );
}
