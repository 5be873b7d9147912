# Paste this at https://api.slack.com/apps, under "Create New App" and "From a manifest".
display_information:
  name: Approvals
  description: Shows the requests that wait for approval, and how they ended
features:
  app_home:
    home_tab_enabled: false
    # Direct messages appear here. Nobody can reply, because the app reads no messages.
    messages_tab_enabled: true
    messages_tab_read_only_enabled: true
  bot_user:
    display_name: Approvals
    always_online: false
oauth_config:
  scopes:
    bot:
      - chat:write
      - users:read
      - users:read.email
settings:
  # Button presses arrive on a connection that the server opens, so it needs no public address.
  interactivity:
    is_enabled: true
  socket_mode_enabled: true
  org_deploy_enabled: false
  token_rotation_enabled: false
