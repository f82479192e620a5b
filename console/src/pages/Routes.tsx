import { Link, Route, Switch } from 'wouter-preact';
import { Page } from '../ui/Page';
import { Empty } from '../ui/Problem';
import { Access } from './access/Access';
import { Amqp, VirtualHost } from './amqp/Amqp';
import { ClientPage } from './clients/Client';
import { Clients } from './clients/Clients';
import { ClusterPage } from './cluster/Cluster';
import { DoctorPage } from './cluster/Doctor';
import { LedgerPage, LedgersPage } from './cluster/Ledgers';
import { Disk } from './Disk';
import { Memory } from './Memory';
import { Find, FindInNamespace } from './messages/Find';
import { MirrorPage } from './mirrors/Mirror';
import { Mirrors } from './mirrors/Mirrors';
import { Overview } from './Overview';
import { NamespaceSchemas, Schemas } from './schemas/Schemas';
import { SubscriptionPage } from './subscription/Subscription';
import { Subscriptions } from './Subscriptions';
import { Tenants } from './Tenants';
import { TopicPage } from './topic/Topic';
import { Topics } from './Topics';
import { TransactionPage, Transactions } from './Transactions';

type Names = { tenant: string; namespace: string; topic: string; part?: string; segment?: string; offset?: string };

const full = (names: Names) => `${names.tenant}/${names.namespace}/${names.topic}`;

export const Routes = () => (
  <Switch>
    <Route path="/" component={Overview} />
    <Route path="/tenants" component={Tenants} />
    <Route path="/memory" component={Memory} />
    <Route path="/disk" component={Disk} />
    <Route path="/clients" component={Clients} />
    <Route path="/clients/:id">{(at) => <ClientPage key={at.id} id={decodeURIComponent(at.id)} />}</Route>
    <Route path="/topics" component={Topics} />
    <Route path="/subscriptions" component={Subscriptions} />
    <Route path="/topics/:tenant/:namespace/:topic/subscriptions/:name/:part?">
      {(at) => <SubscriptionPage key={`${full(at)}:${at.name}`} topic={full(at)} name={at.name} part={at.part} />}
    </Route>
    <Route<Names> path="/topics/:tenant/:namespace/:topic/:part?/:segment?/:offset?">
      {(at) => <TopicPage key={full(at)} topic={full(at)} part={at.part} segment={at.segment} offset={at.offset} />}
    </Route>
    <Route path="/find" component={Find} />
    <Route path="/find/:tenant/:namespace">{(at) => <FindInNamespace namespace={`${at.tenant}/${at.namespace}`} />}</Route>
    <Route path="/amqp" component={Amqp} />
    <Route path="/amqp/:tenant/:namespace/:part?">
      {(at) => <VirtualHost namespace={`${at.tenant}/${at.namespace}`} part={at.part} />}
    </Route>
    <Route path="/schemas" component={Schemas} />
    <Route path="/schemas/:tenant/:namespace">{(at) => <NamespaceSchemas namespace={`${at.tenant}/${at.namespace}`} />}</Route>
    <Route path="/transactions" component={Transactions} />
    <Route path="/transactions/:txn">{(at) => <TransactionPage txn={at.txn} />}</Route>
    <Route path="/cluster" component={ClusterPage} />
    <Route path="/cluster/doctor" component={DoctorPage} />
    <Route path="/ledgers" component={LedgersPage} />
    <Route path="/ledgers/:id">{(at) => <LedgerPage id={at.id} />}</Route>
    <Route path="/mirrors" component={Mirrors} />
    <Route path="/mirrors/:name">{(at) => <MirrorPage key={at.name} name={at.name} />}</Route>
    <Route path="/access" component={Access} />
    <Route>
      <Page title="No such page">
        <Empty>
          This page does not exist. <Link href="/">Go to the overview</Link>
        </Empty>
      </Page>
    </Route>
  </Switch>
);
