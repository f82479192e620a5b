import type { ComponentChildren } from 'preact';
import { useEffect, useId } from 'preact/hooks';
import { Link, useLocation } from 'wouter-preact';

type Place = { label: string; href: string };
type Props = {
  title: string;
  crumbs?: Place[];
  beside?: ComponentChildren;
  actions?: ComponentChildren;
  tabs?: (Place | false)[];
  children: ComponentChildren;
};

export function Page({ title, crumbs, beside, actions, tabs, children }: Props) {
  const [path] = useLocation();
  const offered = tabs?.filter((tab) => !!tab) ?? [];
  const current = offered.findLast((tab) => path.startsWith(tab.href));
  const part = current !== offered[0] && current?.label;
  useEffect(() => void (document.title = [part, title, 'Geminga'].filter(Boolean).join(' · ')), [title, part]);
  return (
    <>
      <div class="heading">
        {crumbs && (
          <nav class="crumbs" aria-label="Breadcrumb">
            {crumbs.map((crumb) => (
              <Link href={crumb.href}>{crumb.label}</Link>
            ))}
          </nav>
        )}
        <h1>{title}</h1>
        {beside}
        <div class="actions">{actions}</div>
      </div>
      {offered.length > 1 && (
        <nav class="tabs" aria-label={`Sections of ${title}`}>
          {offered.map((tab) => (
            <Link key={tab.href} href={tab.href} aria-current={tab === current ? 'page' : undefined}>
              {tab.label}
            </Link>
          ))}
        </nav>
      )}
      {children}
    </>
  );
}

export function Section({
  title,
  actions,
  children,
}: {
  title: string;
  actions?: ComponentChildren;
  children: ComponentChildren;
}) {
  const id = useId();
  return (
    <section aria-labelledby={id}>
      <div class="heading">
        <h2 id={id}>{title}</h2>
        <div class="actions">{actions}</div>
      </div>
      {children}
    </section>
  );
}
