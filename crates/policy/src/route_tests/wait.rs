use crate::file;

const ROUTE: &str = "[[backends.api.routes]]\naction = \"delete\"\nworkspace_id = \"w\"\n";
const TOOL: &str = "[[backends.api.tools]]\naction = \"delete\"\nworkspace_id = \"w\"\n";

#[test]
fn routes_inherit_the_wait_of_their_backend_and_tools_never_wait() {
    let text = format!(
        "[actions.delete]\n[backends.api]\nmcp.path = '/mcp'\nwait = \"45s\"\n{ROUTE}request = \"PUT /a\"\n\
         {ROUTE}request = \"PUT /b\"\nwait = \"0s\"\n{ROUTE}request = \"PUT /c\"\nwait = \"50s\"\n\
         {TOOL}tool = \"t\"\n"
    );
    let policy = file::parse(&text).unwrap();
    let waits = policy.backends().gate_rules().map(|rule| rule.wait.within(None).as_secs());
    assert_eq!(waits.collect::<Vec<_>>(), [45, 0, 50, 0]);
}

#[test]
fn wait_is_refused_where_it_is_too_long_or_has_no_effect() {
    for (table, expected) in [
        (format!("{ROUTE}request = \"PUT /a\"\nwait = \"51s\""), "between 0s and 50s"),
        (format!("{ROUTE}request = \"PUT /a\"\nwait = \"-1s\""), "between 0s and 50s"),
        (format!("{TOOL}tool = \"t\"\nwait = \"5s\""), "a tool cannot wait"),
    ] {
        let errors = file::parse(&format!("[actions.delete]\n{table}\n")).unwrap_err();
        assert!(format!("{errors:?}").contains(expected), "{errors:?}");
    }
}
