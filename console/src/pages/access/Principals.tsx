import { useState } from 'preact/hooks';
import { call, post } from '../../api/call';
import { withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import type { Principal, Token } from '../../api/types';
import { useRights } from '../../session/rights';
import { parseAmount } from '../../text/amounts';
import { Change } from '../../ui/Change';
import { Snippet } from '../../ui/Copy';
import { Field, type Form } from '../../ui/Field';
import { Badge, Time } from '../../ui/stats';
import { Onward } from '../../ui/lists';
import { Section } from '../../ui/Page';
import { Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Table } from '../../ui/Table';
import { CredentialLine, SetUser } from './users';

/** All principals, or the users of one tenant. */
export function Principals({ tenant }: { tenant?: string }) {
  const changes = useRights(tenant ?? '/').mayChange('grant');
  const pageName = tenant ? `users-${tenant}` : 'principals';
  const list = usePoll<{ principals: Principal[]; next_page_token: string }>(
    withQuery('/principals', { tenant, page_size: 50, page_token: useQuery().text(pageName) }),
  );
  const [made, setMade] = useState<{ principal: string; token: string }>();
  async function create(form: Form) {
    const principal = form.text('principal').trim();
    const { token } = await post<{ token: string }>('/tokens', {
      principal,
      valid_ms: parseAmount(form.text('valid') || '0', 'time'),
    });
    setMade({ principal, token });
    return `Created a token for ${principal}.`;
  }
  const button = changes && (
    <>
      <SetUser tenant={tenant} />
      <Change label="Create a token" title="Create a token" verb="Create" small run={create}>
        <Field
          label="Principal"
          hint={tenant ? `user:${tenant}/NAME` : 'user:NAME, or user:TENANT/NAME for a user of one tenant'}
        >
          <input name="principal" required defaultValue={tenant ? `user:${tenant}/` : 'user:'} />
        </Field>
        <Field label="Valid for" hint="Such as 12h or 90d. Empty: until it is revoked.">
          <input name="valid" defaultValue="90d" />
        </Field>
      </Change>
    </>
  );
  return (
    <Section title={tenant ? `Users and tokens of ${tenant}` : 'Principals and tokens'} actions={button}>
      {made && (
        <div class="card">
          <Snippet key={made.token} title={`The token of ${made.principal}, shown only once`} text={made.token} />
        </div>
      )}
      <Shown of={list}>
        {({ principals, next_page_token }) => (
          <>
            <Table
              label="Principals"
              rows={principals}
              id={(p) => p.name}
              empty={
                tenant
                  ? 'This tenant has no users.'
                  : 'No principals are stored. Principals that an issuer or a CA authenticates need no record.'
              }
              columns={[
                {
                  title: 'Principal',
                  look: 'words',
                  cell: (p) => (
                    <>
                      {p.name}
                      {p.login_name && <div class="quiet">logs in as {p.login_name}</div>}
                      {p.home_namespace && <div class="quiet">home {p.home_namespace}</div>}
                    </>
                  ),
                },
                {
                  title: 'State',
                  cell: (p) => (p.disabled ? <Badge tone="bad">disabled</Badge> : <Badge tone="good">enabled</Badge>),
                },
                {
                  title: 'Credentials',
                  cell: (p) => (
                    <>
                      {p.credentials?.map((one) => (
                        <CredentialLine key={one.id} of={p} credential={one} changes={changes} />
                      ))}
                      {p.tokens.map((token) => (
                        <TokenLine key={token.hash} of={p} token={token} changes={changes} />
                      ))}
                    </>
                  ),
                },
                changes && {
                  title: 'Change',
                  look: 'buttons',
                  cell: (p) => (
                    <>
                      {p.name.startsWith('user:') && <SetUser user={p} />}
                      <Switch {...p} />
                    </>
                  ),
                },
              ]}
            />
            <Onward next={next_page_token} name={pageName} />
          </>
        )}
      </Shown>
    </Section>
  );
}

function TokenLine({
  of,
  token: { hash, created_at_ms, expires_at_ms },
  changes,
}: {
  of: Principal;
  token: Token;
  changes: boolean;
}) {
  const revoke = async () => (await call('DELETE', withQuery('/tokens', { principal: of.name, hash })), 'Revoked the token.');
  const ends =
    created_at_ms < of.tokens_after_ms ? (
      'void'
    ) : expires_at_ms ? (
      <>
        {expires_at_ms < Date.now() ? 'ended' : 'ends'} <Time ms={expires_at_ms} />
      </>
    ) : (
      'never expires'
    );
  return (
    <div class="token">
      <code title={hash}>{hash.slice(0, 12)}</code>
      <span class="quiet minor">{ends}</span>
      {changes && (
        <Change label="Revoke" title={`Revoke ${hash.slice(0, 12)} of ${of.name}`} small danger run={revoke}>
          <p>The token is revoked permanently, and its streams are closed.</p>
        </Change>
      )}
    </div>
  );
}

function Switch({ name, disabled }: Principal) {
  const label = disabled ? 'Enable' : 'Disable';
  const run = async () => (await call('PATCH', '/principals', { body: { name, disabled: !disabled } }), `${label}d ${name}.`);
  return (
    <Change label={label} title={`${label} ${name}`} small danger={!disabled} run={run}>
      <p>
        {disabled
          ? 'The principal can log in again, with its existing grants.'
          : 'All credentials of the principal are rejected, and its streams are closed.'}
      </p>
    </Change>
  );
}
