import { useEffect } from 'preact/hooks';
import type { Failure } from '../api/failure';
import type { Config } from '../api/types';
import star from '../shell/star.svg';
import { Field, submitted } from '../ui/Field';
import { Problem } from '../ui/Problem';
import { useWork } from '../ui/work';
import { tryPassword, tryToken } from './tryToken';

type Props = { config: Config; ended?: Failure; failure?: Failure; without?: () => void };

export function LogIn({ config, ended, failure, without }: Props) {
  const work = useWork();
  useEffect(() => void (document.title = 'Log in · Geminga'), []);
  return (
    <main class="login">
      <div class="card">
        <img src={star} alt="" width={36} height={36} />
        <h1>{ended ? 'Your session has ended' : 'Log in to Geminga'}</h1>
        <p class="quiet">{location.host}</p>
        <Problem failure={work.failure ?? failure ?? ended} />
        {config.issuers.map((issuer) => (
          <button class="primary" onClick={() => work.run(async () => (await import('./oidc')).begin(issuer))}>
            Log in with {issuer.name}
          </button>
        ))}
        <form onSubmit={submitted((form) => work.run(() => tryToken(form.text('token').trim())))}>
          <Field label="Token" hint="The token is kept in this tab until you log out or close it.">
            <input name="token" type="password" autocomplete="off" required />
          </Field>
          <button class={config.issuers.length ? '' : 'primary'}>Log in with the token</button>
        </form>
        <form onSubmit={submitted((form) => work.run(() => tryPassword(form.text('user').trim(), form.text('password'))))}>
          <Field label="User">
            <input name="user" autocomplete="username" required />
          </Field>
          <Field label="Password">
            <input name="password" type="password" autocomplete="current-password" required />
          </Field>
          <button>Log in with the password</button>
        </form>
        {without && (
          <button class="bare" onClick={without}>
            Continue without logging in
          </button>
        )}
      </div>
    </main>
  );
}
