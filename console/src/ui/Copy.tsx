import { useRef, useState } from 'preact/hooks';
import { useAsk } from '../api/poll';
import { Dialog } from './Dialog';
import { Shown } from './Problem';

/** Snippets by title; absent ones are omitted. */
export type Snippets = Record<string, string | false | undefined>;

export function Snippet({ title, text }: { title: string; text: string }) {
  const shown = useRef<HTMLPreElement>(null);
  const [copied, setCopied] = useState(false);
  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setCopied(true);
    } catch {
      // Plain http beyond loopback has no clipboard API.
      getSelection()?.selectAllChildren(shown.current!);
      setCopied(document.execCommand('copy'));
    }
  }
  return (
    <div class="snippet" role="group" aria-label={title}>
      <h3>{title}</h3>
      <button type="button" class="small" aria-live="polite" onClick={copy} onBlur={() => setCopied(false)}>
        {copied ? 'Copied' : 'Copy'}
      </button>
      <pre ref={shown}>{text}</pre>
    </div>
  );
}

type Props = { of: () => Snippets | Promise<Snippets>; small?: boolean };

/** The page's content as CLI commands and as Kubernetes objects. */
export function CopyAs({ of, small }: Props) {
  const [open, setOpen] = useState(false);
  const snippets = useAsk(open && 'snippets', async () => of(), { everyMs: 0 });
  return (
    <>
      <button type="button" class={small ? 'small' : undefined} aria-haspopup="dialog" onClick={() => setOpen(true)}>
        Copy as…
      </button>
      {open && (
        <Dialog title="Copy as command or YAML" close={() => setOpen(false)} wide>
          <div class="stack">
            <Shown of={snippets}>
              {(all) => Object.entries(all).map(([title, text]) => text && <Snippet key={title} title={title} text={text} />)}
            </Shown>
            <div class="buttons">
              <button type="button" onClick={() => setOpen(false)}>
                Close
              </button>
            </div>
          </div>
        </Dialog>
      )}
    </>
  );
}
