import type { ComponentChildren } from 'preact';
import { Link } from 'wouter-preact';
import { Empty } from './Problem';

export type Column<T> = {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** `number` is right-aligned; `minor` is hidden in narrow windows, `least` in medium ones too; `buttons` has no visible title. */
  look?: string;
  sort?: { href: string; now: boolean; rising?: boolean };
};
export type Columns<T> = (Column<T> | false | undefined)[];

export function Head<T>({ columns }: { columns: Column<T>[] }) {
  return (
    <thead>
      <tr>
        {columns.map(({ title, look, sort }) => (
          <th key={title} scope="col" class={look} aria-sort={sort?.now ? (sort.rising ? 'ascending' : 'descending') : undefined}>
            {sort ? (
              <Link href={sort.href}>{title}</Link>
            ) : (
              <span class={look === 'buttons' ? 'unseen' : undefined}>{title}</span>
            )}
          </th>
        ))}
      </tr>
    </thead>
  );
}

export const cells = <T,>(columns: Column<T>[], row: T) =>
  columns.map(({ title, look, cell }) => (
    <td key={title} class={look}>
      {cell(row)}
    </td>
  ));

type Props<T> = { label: string; columns: Columns<T>; rows: T[]; id: (row: T) => string | number; empty?: ComponentChildren };

export function Table<T>({ label, columns, rows, id, empty = 'None.' }: Props<T>) {
  const shown = columns.filter((column) => !!column);
  if (rows.length === 0) return <Empty>{empty}</Empty>;
  return (
    <div class="table" role="group" aria-label={label} tabIndex={0}>
      <table aria-label={label}>
        <Head columns={shown} />
        <tbody>
          {rows.map((row) => (
            <tr key={id(row)}>{cells(shown, row)}</tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
