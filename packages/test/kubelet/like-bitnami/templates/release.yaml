{{- $labels := dict "app.kubernetes.io/name" "etcd" "app.kubernetes.io/instance" "store" }}
{{- if not .Values.withoutComponent }}{{ $_ := set $labels "app.kubernetes.io/component" "etcd" }}{{ end }}
{{- $domain := print .Release.Namespace ".svc.cluster.local" }}
{{- $headless := print "store-etcd-headless." $domain -}}
apiVersion: v1
kind: Secret
metadata: {name: store-etcd}
data: {etcd-root-password: {{ randAlphaNum 10 | b64enc }}}
---
apiVersion: v1
kind: Secret
metadata: {name: store-etcd-jwt-token}
data: {jwt-token.pem: {{ (genCA "only for its key, which is small and quick" 1).Key | b64enc }}}
{{- range list "" "-headless" }}
---
apiVersion: v1
kind: Service
metadata: {name: store-etcd{{ . }}}
spec:
  {{- if . }}
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{ toJson $labels }}
  ports: [{name: client, port: 2379, targetPort: client}, {name: peer, port: 2380, targetPort: peer}]
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store-etcd}
spec:
  replicas: 3
  serviceName: store-etcd-headless
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector: {matchLabels: {{ toJson $labels }}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
  template:
    metadata: {labels: {{ toJson $labels }}}
    spec:
      securityContext: {fsGroup: 1001, runAsUser: 1001, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      volumes: [{name: token, secret: {secretName: store-etcd-jwt-token}}]
      containers:
        - name: etcd
          image: {{ .Values.etcdImage }}
          imagePullPolicy: IfNotPresent
          command: [etcd]
          args: {{ toJson .Values.extraArgs }}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          ports: [{name: client, containerPort: 2379}, {name: peer, containerPort: 2380}]
          readinessProbe: {httpGet: {path: /readyz, port: client}, timeoutSeconds: 15}
          volumeMounts: [{name: data, mountPath: /bitnami/etcd}, {name: token, mountPath: /token}]
          {{- if .Values.removeMemberOnContainerTermination }}
          lifecycle: {preStop: {exec: {command: [prestop.sh]}}}
          {{- end }}
          env:
            - {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ETCD_NAME, value: $(MY_POD_NAME)}
            - {name: ETCD_DATA_DIR, value: /bitnami/etcd/data}
            - {name: ETCD_AUTH_TOKEN, value: "jwt,priv-key=/token/jwt-token.pem,sign-method=RS256,ttl=10m"}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "http://$(MY_POD_NAME).{{ $headless }}:2380"}
            - name: ETCD_ADVERTISE_CLIENT_URLS
              value: http://$(MY_POD_NAME).{{ $headless }}:2379,http://store-etcd.{{ $domain }}:2379
            - name: ETCD_INITIAL_CLUSTER
              value: {{ range until 3 }}{{ if . }},{{ end }}store-etcd-{{ . }}=http://store-etcd-{{ . }}.{{ $headless }}:2380{{ end }}
