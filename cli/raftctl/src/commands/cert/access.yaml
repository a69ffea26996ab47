# Who may do what. Every host needs the same file; its servers read a change within seconds.
rules:
  # The groups of `raftctl cert issue NAME --group GROUP`.
  - {who: {organization: administrators}, may: [admin]}
  - {who: {organization: applications}, may: [submit, read, consume]}
# Clients that are refused whatever rules match them, as in [{commonName: app}].
revoked: []
