#!/usr/bin/env bash
# Runs a strict Postfix until its input ends. The mail for alice@example.com arrives in FOLDER/mail/alice/new.
# usage: postfix.sh UNPACKED-PACKAGE FOLDER ADDRESS
set -euo pipefail
package=$1 folder=$2 address=$3
libraries=$(printf '%s:' "$package"/{,usr/}lib/*-linux-gnu)$package/usr/lib/postfix
cd "$folder"
chmod 755 .
mkdir -p queue/pid
install -d -o daemon data queue/{active,bounce,defer,deferred,incoming,private,public}
install -d -o nobody mail

cat >main.cf <<END
compatibility_level = 3.6
daemon_directory = $package/usr/lib/postfix/sbin
meta_directory = $folder
queue_directory = $folder/queue
data_directory = $folder/data
import_environment = MAIL_CONFIG LD_LIBRARY_PATH
mail_owner = daemon
setgid_group = mail
inet_protocols = ipv4
myhostname = mail.example.com
mydestination =
alias_maps =
local_recipient_maps =
smtpd_peername_lookup = no
smtpd_helo_required = yes
smtpd_helo_restrictions = reject_invalid_helo_hostname, reject_non_fqdn_helo_hostname
smtpd_client_event_limit_exceptions = static:all
strict_rfc821_envelopes = yes
strict_7bit_headers = yes
strict_8bitmime_body = yes
virtual_mailbox_domains = example.com
virtual_mailbox_base = $folder/mail
virtual_mailbox_maps = inline:{alice@example.com=alice/}
virtual_uid_maps = static:$(id -u nobody)
virtual_gid_maps = static:$(id -g nobody)
END
cat >master.cf <<END
$address inet n - n - - smtpd
cleanup  unix n - n - 0 cleanup
qmgr     unix n - n 300 1 qmgr
rewrite  unix - - n - - trivial-rewrite
virtual  unix - n n - - virtual
END
# Postfix waits while its configuration is new: somebody may still be writing it.
touch -d yesterday main.cf

# The master ends its whole process group, so it gets its own.
LD_LIBRARY_PATH=$libraries setsid "$package/usr/lib/postfix/sbin/master" -c "$folder" -d &
master=$!
# In the background, so that it also works if this script is killed.
{ cat; kill "$master"; } <&0 &
wait "$master"
