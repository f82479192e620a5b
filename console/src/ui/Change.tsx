import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { refresh } from '../api/poll';
import { store } from '../api/store';
import { Dialog } from './Dialog';
import { type Form, submitted } from './Field';
import { Problem } from './Problem';
import { useWork } from './work';

/** The result of the last change; the shell shows it and reads it out. */
export const notice = store<{ text: string } | undefined>(undefined);

type Props = {
  label: string;
  /** The dialog's title, and the button's accessible name. It begins with the label. */
  title: string;
  /** The text of the confirm button. */
  verb?: string;
  /** The text of the dismiss button. */
  dismiss?: string;
  danger?: boolean;
  small?: boolean;
  /** Text that the user must type to confirm a permanent deletion. */
  typed?: string;
  /** Returns the success message. Long work stops when the dialog is `closed`. */
  run: (form: Form, closed: AbortSignal) => Promise<string>;
  children: ComponentChildren;
};

/** A button that changes something, after a confirmation dialog. */
export function Change(props: Props) {
  const [open, setOpen] = useState(false);
  return (
    <>
      <button
        type="button"
        class={props.small ? 'small' : undefined}
        aria-label={props.title}
        aria-haspopup="dialog"
        onClick={() => setOpen(true)}
      >
        {props.label}
      </button>
      {open && <Question {...props} close={() => setOpen(false)} />}
    </>
  );
}

function Question({
  label,
  title,
  verb = label,
  dismiss = 'Cancel',
  danger,
  typed,
  run,
  children,
  close,
}: Props & { close: () => void }) {
  const work = useWork();
  const [text, setText] = useState('');
  const [closed] = useState(() => new AbortController());
  useEffect(() => () => closed.abort(), []);
  const submit = (form: Form) =>
    work.run(async () => {
      notice.set({ text: await run(form, closed.signal).finally(refresh) });
      close();
    });
  return (
    <Dialog title={title} close={close}>
      <form class="stack" onSubmit={submitted(submit)}>
        {children}
        {typed && (
          <label class="field">
            <span>
              Type <code>{typed}</code> to confirm
            </span>
            <input autocomplete="off" spellcheck={false} onInput={(event) => setText(event.currentTarget.value)} />
          </label>
        )}
        <Problem failure={work.failure} />
        <div class="buttons">
          <button type="button" onClick={close}>
            {dismiss}
          </button>
          <button class={danger ? 'danger' : 'primary'} disabled={!!typed && text !== typed} aria-busy={work.busy}>
            {verb}
          </button>
        </div>
      </form>
    </Dialog>
  );
}
