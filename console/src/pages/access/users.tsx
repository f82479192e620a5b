import { post } from '../../api/call';
import type { Credential, Principal } from '../../api/types';
import { Change } from '../../ui/Change';
import { Field, options, type Form } from '../../ui/Field';
import { Time } from '../../ui/stats';

const PASSWORD = 'CREDENTIAL_KIND_PASSWORD';
const SECRET_KEY = 'CREDENTIAL_KIND_SECRET_KEY';

/** Edits `user`, or creates one. */
export function SetUser({ user, tenant }: { user?: Principal; tenant?: string }) {
  async function run(form: Form) {
    const name = user?.name ?? form.text('name').trim();
    // An unchanged login name is not sent, since only a cluster admin may give one.
    const changed = (field: 'home_namespace' | 'login_name') =>
      form.text(field).trim() === (user?.[field] ?? '') ? undefined : form.text(field).trim();
    const { created } = await post<{ created: boolean }>('/users', {
      name,
      credentials: [PASSWORD, SECRET_KEY].map((kind) => ({ kind, secret: form.text(kind) })).filter(({ secret }) => secret),
      keep_others: form.text('old') !== 'replace',
      home_namespace: changed('home_namespace'),
      login_name: changed('login_name'),
    });
    return created ? `Created ${name}.` : `Changed the existing ${name}.`;
  }
  const label = user ? 'Edit' : 'Create a user';
  return (
    <Change label={label} title={user ? `Edit ${user.name}` : label} verb={user ? 'Save' : 'Create'} small run={run}>
      {!user && (
        <Field label="Principal">
          <input name="name" required defaultValue={tenant ? `user:${tenant}/` : 'user:'} />
        </Field>
      )}
      <Field label="Password" hint={user && 'Empty: unchanged.'}>
        <input name={PASSWORD} type="password" autocomplete="new-password" />
      </Field>
      <Field label="Secret key" hint="Only for RocketMQ clients. Their access key is the user's name.">
        <input name={SECRET_KEY} type="password" autocomplete="new-password" />
      </Field>
      {user && (
        <Field label="Old password or secret key">
          <select name="old">{options({ replace: 'Replace it, and close its connections', keep: 'Keep it valid too' })}</select>
        </Field>
      )}
      <Field label="Home namespace" hint="TENANT/NAMESPACE, for clients that name none.">
        <input name="home_namespace" defaultValue={user?.home_namespace} />
      </Field>
      <Field label="Login name" hint="A second name to log in with. Only a cluster admin can give one.">
        <input name="login_name" defaultValue={user?.login_name} />
      </Field>
    </Change>
  );
}

export function CredentialLine({ of, credential, changes }: { of: Principal; credential: Credential; changes: boolean }) {
  const { id, kind, created_at_ms } = credential;
  const what = kind === SECRET_KEY ? 'secret key' : 'password';
  const revoke = async () => (await post('/users', { name: of.name, remove_credentials: [id] }), `Revoked the ${what}.`);
  return (
    <div class="token">
      <span title={id}>{what}</span>
      <span class="quiet minor">
        {created_at_ms < of.tokens_after_ms ? (
          'void'
        ) : (
          <>
            set <Time ms={created_at_ms} />
          </>
        )}
      </span>
      {changes && (
        <Change label="Revoke" title={`Revoke the ${what} ${id.slice(0, 12)} of ${of.name}`} small danger run={revoke}>
          <p>The {what} is removed, and its connections are closed.</p>
        </Change>
      )}
    </div>
  );
}
