# docs/rebalanser/rabbitmq.md describes the image and the Secret that this needs.
apiVersion: v1
kind: ConfigMap
metadata:
  name: orders
data:
  queues: |
    orders-0
    orders-1
    orders-2
    orders-3
    orders-4
    orders-5
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
spec:
  replicas: 3
  # With --rebalance-delay, each new pod takes over from one old pod, so a rollout moves each queue once.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app: orders }
  template:
    metadata:
      labels: { app: orders }
    spec:
      # This must exceed --stop-timeout plus the TTL of 10 s.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      containers:
        - name: consumer
          image: orders-consumer:1 # Replace this with your image.
          command:
            - rebalanser
            - run
            - --group=orders
            - --name=$(POD_NAME)
            - --resources=/etc/orders/queues
            - --multiplex
            - --rebalance-delay=2m
            - --stop-timeout=30s
            - --progress-deadline=1m
            - --http=:7441
            - --
            - python3
            - /app/consumer.py
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          # REBALANSER_REGISTRY and AMQP_URL
          envFrom:
            - secretRef: { name: orders }
          ports:
            - { name: http, containerPort: 7441 }
          livenessProbe:
            httpGet: { path: /healthz, port: http }
          readinessProbe:
            httpGet: { path: /readyz, port: http }
          resources:
            requests: { cpu: 100m, memory: 128Mi }
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: queues, mountPath: /etc/orders }
      volumes:
        - name: queues
          configMap: { name: orders }
