import { Link } from 'wouter-preact';
import { scopePath } from '../../api/paths';
import type { Grant } from '../../api/types';
import { Badge } from '../../ui/stats';
import { type Column, Table } from '../../ui/Table';

export const grantId = (g: Grant) => `${g.principal} ${g.role} ${g.scope}`;

export const GRANT: Column<Grant>[] = [
  { title: 'Principal', look: 'words', cell: (g) => g.principal },
  { title: 'Role', cell: (g) => <Badge>{g.role}</Badge> },
  {
    title: 'Scope',
    look: 'words',
    cell: (g) => <Link href={scopePath(g.scope)}>{g.scope === '/' ? '/ (the cluster)' : g.scope}</Link>,
  },
];

/** Also links to topics that the user may publish to but cannot list. */
export const OwnGrants = ({ grants }: { grants: Grant[] }) => (
  <Table
    label="Your grants"
    rows={grants}
    id={grantId}
    columns={GRANT}
    empty="You have no grants. Ask an administrator for one."
  />
);
