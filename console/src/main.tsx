import { render } from 'preact';
import { RequireLogin } from './session/RequireLogin';
import { Shell } from './shell/Shell';
import './styles/base.css';
import './styles/shell.css';
import './styles/controls.css';
import './styles/tables.css';
import './styles/stats.css';
import './styles/chart.css';
import './styles/messages.css';

render(
  <RequireLogin>
    <Shell />
  </RequireLogin>,
  document.getElementById('console')!,
);
