secure: true
etcd: {bundled: {enabled: true}}
networkPolicy: {enabled: true}
