// The secret follows the "#", which a browser sends neither to a server nor in a Referer.
if (location.hash) {
  document.querySelector("[name=link]").value = location.href;
  history.replaceState(null, "", location.pathname);
}
