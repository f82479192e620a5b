import { get } from '../../api/call';
import { withQuery } from '../../api/paths';
import { useAsk } from '../../api/poll';
import type { Grant } from '../../api/types';
import { need, useRights } from '../../session/rights';
import { useSession } from '../../session/session';
import { command } from '../../text/command';
import { CopyAs } from '../../ui/Copy';
import { Field, options, submitted } from '../../ui/Field';
import { Badge, Facts, Time } from '../../ui/stats';
import { Page, Section } from '../../ui/Page';
import { Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Grants } from './Grants';
import { OwnGrants } from './OwnGrants';
import { Principals } from './Principals';

const MODES = {
  open: 'all requests are allowed; grants apply once the mode is on',
  observe: 'all requests are allowed; those that would be denied go to the audit log',
  on: 'every request needs a grant',
};
const ACTIONS = [
  'consume',
  'publish',
  'subscribe',
  'lookup',
  'list',
  'describe',
  'create',
  'delete',
  'configure',
  'operate',
  'grant',
];

export function Access() {
  const { me } = useSession();
  const cluster = useRights('/');
  const scopes = cluster.may('grant')
    ? ['/']
    : [...new Set(me.grants.filter((grant) => grant.role === 'admin').map((grant) => grant.scope))];
  const tenants = scopes.filter((scope) => !scope.includes('/'));
  return (
    <Page title="Access" actions={<CopyAs of={() => ({ 'Who am I': command('auth whoami') })} />}>
      <div class="card">
        <Facts
          of={{
            'You are': <code>{me.principal}</code>,
            Groups: me.groups.length > 0 && me.groups.join(', '),
            'Token expires': me.expires_at_ms > 0 && <Time ms={me.expires_at_ms} />,
            Mode: (
              <>
                <Badge tone={me.mode === 'on' ? 'good' : 'warn'}>{me.mode}</Badge> {MODES[me.mode]}
              </>
            ),
          }}
        />
      </div>
      <Shown of={cluster}>
        {() => (
          <>
            {(me.grants.length > 0 || !cluster.may('grant')) && (
              <Section title="Your grants">
                <OwnGrants grants={me.grants} />
              </Section>
            )}
            {scopes.length > 0 && <Grants scopes={scopes} />}
            {cluster.may('grant') && <Principals />}
            {tenants.map((tenant) => (
              <Principals key={tenant} tenant={tenant} />
            ))}
            <Can aboutOthers={scopes.length > 0} />
          </>
        )}
      </Shown>
    </Page>
  );
}

function Can({ aboutOthers }: { aboutOthers: boolean }) {
  const query = useQuery();
  const [principal, action, scope] = [query.text('who'), query.oneOf('may', ACTIONS), query.text('on')];
  const path = withQuery('/auth/can', { principal, action, scope });
  const answer = useAsk(scope && path, async (signal) => {
    if (principal) await need('grant', scope);
    return get<{ allowed: boolean; why: string; grant?: Grant }>(path, signal);
  });
  return (
    <Section title="Check a permission">
      <form
        class="card stack"
        onSubmit={submitted((form) =>
          query.go({ who: form.text('who').trim(), may: form.text('may'), on: form.text('on').trim() }),
        )}
      >
        <div class="fields">
          {aboutOthers && (
            <Field label="Who" wide>
              <input name="who" placeholder="you" defaultValue={principal} />
            </Field>
          )}
          <Field label="May">
            <select name="may">{options(ACTIONS, action)}</select>
          </Field>
          <Field label="On" wide>
            <input name="on" required placeholder="public/default/orders" defaultValue={scope} />
          </Field>
          <button>Check</button>
        </div>
        {scope && (
          <Shown of={answer}>
            {({ allowed, why }) => (
              <p aria-live="polite">
                <Badge tone={allowed ? 'good' : 'bad'}>{allowed ? 'yes' : 'no'}</Badge> {why}
              </p>
            )}
          </Shown>
        )}
      </form>
    </Section>
  );
}
