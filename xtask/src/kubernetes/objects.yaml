# The objects that roundsman and Prometheus discover. Nothing connects to their addresses.
{ apiVersion: v1, kind: Namespace, metadata: { name: shop } }
---
{ apiVersion: v1, kind: ServiceAccount, metadata: { name: roundsman, namespace: shop } }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: roundsman }
rules:
  - { apiGroups: [""], resources: [services, pods], verbs: [list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch] }
  - { apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [list, watch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: roundsman }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: roundsman }
subjects: [{ kind: ServiceAccount, name: roundsman, namespace: shop }]
---
apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: shop
  labels: { app.kubernetes.io/name: web, empty: "" }
  annotations: { roundsman/check: /healthz, note: "costs $5, not ${PRICE}" }
spec: { ports: [{ name: http, port: 80 }, { name: dns, port: 53, protocol: UDP }] }
---
apiVersion: v1
kind: Service
metadata: { name: headless, namespace: default, labels: { team: pay } }
spec: { clusterIP: None, ports: [{ port: 5432 }] }
---
apiVersion: v1
kind: Service
metadata: { name: external, namespace: shop, labels: { team: pay } }
spec: { type: ExternalName, externalName: db.example, ports: [{ port: 443 }] }
---
apiVersion: v1
kind: Service
metadata: { name: balanced, namespace: shop }
spec: { type: LoadBalancer, loadBalancerIP: 192.0.2.9, ports: [{ port: 443 }] }
---
apiVersion: v1
kind: Pod
metadata:
  name: web-0
  namespace: shop
  labels: { app: web }
  ownerReferences: [{ apiVersion: apps/v1, kind: StatefulSet, name: web, uid: "1", controller: true }]
spec:
  nodeName: node-1
  initContainers: [{ name: init, image: init }]
  containers:
    - { name: web, image: web, ports: [{ name: http, containerPort: 8080 }, { containerPort: 9090 }] }
    - { name: sidecar, image: sidecar }
---
apiVersion: v1
kind: Pod
metadata: { name: pending, namespace: shop }
spec: { containers: [{ name: web, image: web, ports: [{ containerPort: 80 }] }] }
---
apiVersion: v1
kind: Pod
metadata: { name: solo, namespace: shop }
spec: { containers: [{ name: solo, image: solo, ports: [{ containerPort: 53, protocol: UDP }] }] }
---
# Endpoints have no nodeName or zone, which Prometheus 2.34 reads as deprecated topology labels.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { name: web-1, namespace: shop, labels: { kubernetes.io/service-name: web } }
addressType: IPv4
ports: [{ name: http, port: 8080, appProtocol: http }]
endpoints:
  - addresses: [192.0.2.1]
    hostname: web-0
    conditions: { ready: true }
    targetRef: { kind: Pod, namespace: shop, name: web-0 }
  - { addresses: [192.0.2.2], conditions: { ready: false }, targetRef: { kind: Pod, namespace: shop, name: gone } }
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { name: manual, namespace: default }
addressType: IPv6
ports: [{ port: 5432 }, { name: all }]
endpoints: [{ addresses: ["2001:db8::1"] }]
---
{ apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: { name: empty, namespace: shop }, addressType: IPv4, endpoints: [] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: web, namespace: shop, annotations: { roundsman/check: "true" } }
spec:
  ingressClassName: nginx
  tls: [{ hosts: ["*.shop.example"] }]
  rules:
    - host: www.shop.example
      http:
        paths:
          - { path: /cart, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
          - { pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }
    - host: a.b.shop.example
