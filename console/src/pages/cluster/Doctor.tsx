import { usePoll } from '../../api/poll';
import { useRights } from '../../session/rights';
import { command } from '../../text/command';
import { sentence } from '../../text/format';
import { CopyAs } from '../../ui/Copy';
import { Page, Section } from '../../ui/Page';
import { NotGranted, Shown } from '../../ui/Problem';
import { Table } from '../../ui/Table';
import { TABS } from './Cluster';

type Result = `CHECK_RESULT_${'FAILED' | 'NOT_CHECKED' | 'PASSED'}`;
type Check = { name: string; requirement: string; result: Result; findings: string[]; fix: string };

const GROUPS: { result: Result; title: string; fixTitle?: string }[] = [
  { result: 'CHECK_RESULT_FAILED', title: 'Failed', fixTitle: 'Fix' },
  { result: 'CHECK_RESULT_NOT_CHECKED', title: 'Not checked', fixTitle: 'To do' },
  { result: 'CHECK_RESULT_PASSED', title: 'Passed' },
];
/** Each call asks every broker. */
const EVERY_MS = 15_000;

export function DoctorPage() {
  const rights = useRights('/');
  const commands = () => ({ 'These checks': command('doctor'), 'An archive for a bug report': command('doctor --bundle') });
  return (
    <Page title="Cluster" tabs={rights.may('list') ? TABS : []} actions={rights.may('list') && <CopyAs of={commands} />}>
      <Shown of={rights}>{() => (rights.may('list') ? <Checks /> : <NotGranted role="view" scope="/" />)}</Shown>
    </Page>
  );
}

/** The server puts commands in backticks. */
const withCode = (text: string) => text.split('`').map((part, n) => (n % 2 ? <code>{part}</code> : part));

function Checks() {
  const diagnosis = usePoll<{ checks: Check[] }>('/console/doctor', { everyMs: EVERY_MS });
  return (
    <Shown of={diagnosis}>
      {({ checks }) =>
        GROUPS.map(({ result, title, fixTitle }) => (
          <Section key={result} title={title}>
            <Table
              label={title}
              rows={checks.filter((check) => check.result === result)}
              id={(check) => check.name}
              columns={[
                { title: 'Check', look: 'tight minor', cell: (check) => check.name },
                { title: 'Required for production', look: 'words', cell: (check) => check.requirement },
                result === 'CHECK_RESULT_FAILED' && {
                  title: 'Found',
                  look: 'words',
                  cell: (check) => check.findings.map((finding) => <div>{withCode(sentence(finding))}</div>),
                },
                !!fixTitle && { title: fixTitle, look: 'words', cell: (check) => withCode(check.fix) },
              ]}
            />
          </Section>
        ))
      }
    </Shown>
  );
}
