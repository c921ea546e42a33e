using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  services = [(name = "main", worker = .main), (name = "disk", disk = (writable = true))],
  sockets = [(name = "http", http = (), service = "main")],
);

const main :Workerd.Worker = (
  modules = [(name = "worker", esModule = embed "workerd.js")],
  compatibilityDate = "2026-12-01",
  durableObjectStorage = (localDisk = "disk"),
  durableObjectNamespaces = [(className = "Room", uniqueKey = "Room", enableSql = true)],
  bindings = [(name = "Room", durableObjectNamespace = "Room")],
);
