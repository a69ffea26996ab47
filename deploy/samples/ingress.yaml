# The HTTP API behind an Ingress. Apply it in the namespace shop, which the access rule names. The cluster checks every request itself, so
# a caller without a token gets 401, whichever controller runs the Ingress. docs/operating/kubernetes-tls.md shows how to get a token, here
# for the ServiceAccount web and the audience raftlog.io/shop/events.
#   curl --header "Authorization: Bearer $token" --data hello 'https://shop.example.org/v1/operations?subject=greetings/1'
# While no pod answers, the Ingress sends 502 or 503 itself. That ends an EventSource: docs/guides/http.md says what to do.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: events
spec:
  replicas: 3
  tls: {clients: Require}
  access:
    rules:
      - {who: {serviceAccount: shop/web}, may: [submit, read]}
  httpApi:
    # Browsers send an Origin with every POST, also to the host of the page.
    corsOrigins: [https://shop.example.org]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: events
  # These are for ingress-nginx. With another controller, use its settings for the same purposes.
  annotations:
    # Nodes accept a token only over TLS.
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
    # Operations reach their readers at once.
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    # A submission of 1 MiB is larger as JSON.
    nginx.ingress.kubernetes.io/proxy-body-size: 8m
spec:
  ingressClassName: nginx
  tls: [{hosts: [shop.example.org], secretName: shop-example-org}]
  rules:
    - host: shop.example.org
      http:
        paths:
          - {path: /v1, pathType: Prefix, backend: {service: {name: events, port: {name: client}}}}
          # Some versions of ingress-nginx refuse a dot in a path of the other types.
          - {path: /openapi.json, pathType: ImplementationSpecific, backend: {service: {name: events, port: {name: client}}}}
