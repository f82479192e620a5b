import { useEffect, useErrorBoundary, useRef } from 'preact/hooks';
import { Link, Router, useLocation } from 'wouter-preact';
import { failure } from '../api/failure';
import { credential, dropToken } from '../api/token';
import { Routes } from '../pages/Routes';
import { useRights } from '../session/rights';
import { useSession } from '../session/session';
import { Problem } from '../ui/Problem';
import { Notice, ReadOnly, Stale } from './banners';
import { GoTo } from './GoTo';
import star from './star.svg';
import { Theme } from './Theme';

export const Shell = () => (
  <Router base="/console">
    <Frame />
  </Router>
);

function Frame() {
  const [path] = useLocation();
  const cluster = useRights('/');
  const main = useRef<HTMLElement>(null);
  const shown = useRef(path);
  const [error, recover] = useErrorBoundary();
  useEffect(() => {
    if (shown.current === path) return;
    shown.current = path;
    recover();
    // As after loading a page: a screen reader begins at what is new.
    main.current!.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [path]);

  const inSubscription = /^\/topics(\/[^/]+){3}\/subscriptions\//.test(path);
  const part = (label: string, href: string, current = path.startsWith(href)) => (
    <Link href={href} aria-current={current ? 'page' : undefined}>
      {label}
    </Link>
  );
  return (
    <>
      <a class="skip" href="#main" onClick={(event) => (event.preventDefault(), main.current!.focus())}>
        Skip to the content
      </a>
      <header class="top">
        <div class="bar">
          <Link href="/" class="brand">
            <img src={star} alt="" width={22} height={22} />
            Geminga
          </Link>
          <nav aria-label="Main">
            {part('Overview', '/', path === '/')}
            {part('Topics', '/topics', path.startsWith('/topics') && !inSubscription)}
            {part('Subscriptions', '/subscriptions', path === '/subscriptions' || inSubscription)}
            {part('Find a message', '/find')}
            {part('Clients', '/clients')}
            {part('Exchanges', '/amqp')}
            {part('Schemas', '/schemas')}
            {part('Transactions', '/transactions')}
            {part('Tenants', '/tenants', /^\/(tenants|memory|disk)/.test(path))}
            {cluster.may('list') && part('Cluster', '/cluster', /^\/(cluster|ledgers|mirrors)/.test(path))}
            {part('Access', '/access')}
          </nav>
          <div class="tools">
            <GoTo />
            <Theme />
            <Who />
          </div>
        </div>
        {cluster.readOnly && <ReadOnly />}
        <Stale />
      </header>
      <main id="main" ref={main} tabIndex={-1}>
        {error ? <Problem failure={failure(error)} /> : <Routes />}
      </main>
      <Notice />
    </>
  );
}

function Who() {
  const { me, logIn } = useSession();
  return (
    <>
      {me.principal !== 'anonymous' && (
        <span class="who" title={me.principal}>
          {me.principal}
        </span>
      )}
      {credential.get().token ? (
        <button class="bare" onClick={() => dropToken()}>
          Log out
        </button>
      ) : (
        me.mode !== 'open' && (
          <button class="bare" onClick={logIn}>
            Log in
          </button>
        )
      )}
    </>
  );
}
